"""A member of a group in a process of its own, to be killed.

Its flow doubles numbers. 666 ends the process, and the first 777 stops it until SIGCONT.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from asyncio.subprocess import Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

from holon_actors import flow
from holon_actors.integrations.kafka import KafkaRunner

if TYPE_CHECKING:
    from tests.integrations.kafka.conftest import Topics

__all__ = ["KILLED", "STOPS", "member"]

KILLED = 66
STOPS = 777
# Others notice within seconds that it was killed.
CLIENT = {"session_timeout_ms": 1500, "heartbeat_interval_ms": 300}
_stops_left = {STOPS}


@flow(isolation="inline")
def double(x: int) -> int:
    """Double a number."""
    if x == 666:
        os._exit(KILLED)
    if x in _stops_left:
        _stops_left.clear()
        os.setpgid(0, 0)  # a group with a stopped process gets SIGHUP when its shell ends
        signal.raise_signal(signal.SIGSTOP)
    if x < 0:
        raise ValueError("a negative number")
    return 2 * x


async def main() -> None:
    """Run until killed."""
    bootstrap, topic, output, letters, guarantee = sys.argv[1:]
    guaranteed: Any = guarantee
    runner = KafkaRunner(
        bootstrap=bootstrap,
        topic=topic,
        group=f"{topic}-group",
        flow=double,
        output=output,
        dlq=letters,
        guarantee=guaranteed,
        concurrency=100,
        max_attempts=3,
        client=CLIENT,
    )
    await runner.run()


@asynccontextmanager
async def member(
    topics: Topics, source: str, output: str, letters: str, guarantee: str = "at-least-once"
) -> AsyncIterator[Process]:
    """Start a member, and kill it at the end unless it has ended before."""
    command = sys.executable, "-m", "tests.integrations.kafka.member", topics.bootstrap
    process = await asyncio.create_subprocess_exec(*command, source, output, letters, guarantee)
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


if __name__ == "__main__":
    asyncio.run(main())
