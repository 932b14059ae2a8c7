"""A process that really holds the GIL, over each kind of connection."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from pathlib import Path

import pytest
from holon_transports.keys import write_key_pair

from holon_actors import ActorSystem, Curve, LinkBusy, LinkDown, LinkSettings, NodeUnreachable
from tests.actors.kit import Heard

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="a handshake with keys waits only on Linux"),
]

ROOT = Path(__file__).parents[3]


async def test_a_node_that_holds_the_gil_is_busy_until_it_is_stopped(tmp_path: Path) -> None:
    for name in ("here", "there"):
        write_key_pair(tmp_path / "keys", name)
    await asyncio.gather(
        hold_and_stop("tcp://127.0.0.1:0"),
        hold_and_stop("tcp://127.0.0.1:0", str(tmp_path / "keys")),
        hold_and_stop(f"ipc://{tmp_path}/there.sock"),
    )


async def hold_and_stop(endpoint: str, keys: str = "") -> None:
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, str(Path(__file__).with_name("busy_child.py")), endpoint, keys),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": f"{ROOT}:{ROOT / 'transports'}"},
    )
    assert child.stdin is not None
    assert child.stdout is not None
    security = Curve(key=f"{keys}/here.key_secret", authorized=keys) if keys else None
    links = LinkSettings(heartbeat_s=1.5)
    try:
        there = (await child.stdout.readline()).decode().strip()
        async with ActorSystem("here", security=security, links=links, ask_timeout=60) as here:
            holder = here.ref(f"holon://there@{there}/user/holder")
            events = Heard(here, LinkBusy, LinkDown)
            first = asyncio.ensure_future(holder.ask("first"))
            await events.wait(1)
            child.stdin.write(b"x")
            assert await first == "first"

            held = asyncio.ensure_future(holder.ask("hold"))
            await events.wait(2)
            assert here.is_busy(holder)
            child.send_signal(signal.SIGSTOP)
            with pytest.raises(NodeUnreachable, match="silent"):
                await held
            assert [type(event) for event in events] == [LinkBusy, LinkBusy, LinkDown]
    finally:
        child.kill()
        await child.communicate(b"")
