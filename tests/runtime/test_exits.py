"""Flows that try to end the program, and a user who does."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
import time
from typing import Any

import pytest

from holon_actors import flows
from holon_actors.flows import flow
from holon_actors.runtime import Engine, ErrorRecovery, FlowExited
from tests.runtime.sample_flows import add

pytestmark = pytest.mark.system


@pytest.mark.matrix
@pytest.mark.parametrize("isolation", ["inline", "loop", "thread", "process"])
async def test_an_exit_is_an_ordinary_error_also_for_tasks_that_wait(isolation: Any) -> None:
    @flow
    def leave(error: Any) -> None:
        raise error

    async with Engine(error_recovery=ErrorRecovery(retry_on=BaseException)) as engine:
        errors = [SystemExit(3), SystemExit("why"), KeyboardInterrupt(), SystemExit()]
        calls = [engine.execute(leave, error, isolation=isolation) for error in errors]
        # `gather` makes tasks, and with a SystemExit one of them would end the event loop.
        found = await asyncio.gather(*calls, return_exceptions=True)
        assert await engine.execute(add, (1, 1), isolation=isolation) == 2
        assert engine.stats().retries == 0
    for error, original in zip(found, errors, strict=True):
        assert isinstance(error, FlowExited)
        assert type(error.__cause__) is type(original)
    assert [error.code for error in found] == [3, "why", None, None]  # type: ignore[union-attr]


@pytest.mark.parametrize("isolation", ["loop", "thread", "process"])
@pytest.mark.parametrize("combine", [flows.parallel, flows.race])
async def test_a_branch_that_exits_ends_its_flow_only(isolation: Any, combine: Any) -> None:
    @flow
    async def leave(_: Any) -> None:
        await asyncio.sleep(0)
        sys.exit(3)

    @flow
    async def wait(_: Any) -> None:
        await asyncio.Event().wait()

    async with Engine() as engine:
        with pytest.raises(FlowExited) as caught:
            await engine.execute(combine([wait, leave]), isolation=isolation)
        assert caught.value.code == 3


_BUSY = """
import asyncio, signal, sys
from holon_actors import Engine, flow

@flow
def spin(_):
    print("spinning", flush=True)
    while True:
        pass

@flow
async def spin_async(_):
    spin.apply(None)

async def main():
    async with Engine(isolation=sys.argv[1]) as engine:
        work = spin if sys.argv[1] == "inline" else spin_async
        await asyncio.gather(engine.execute(work), return_exceptions=True)
    print("went on")

signal.signal(signal.SIGINT, signal.default_int_handler)  # tests in the background ignore it
if sys.argv[2] == "runner":
    asyncio.run(main())
else:
    asyncio.new_event_loop().run_until_complete(main())
"""


@pytest.mark.matrix
@pytest.mark.parametrize("isolation", ["inline", "loop"])
@pytest.mark.parametrize("loop", ["runner", "plain"])
def test_ctrl_c_interrupts_a_program_whose_flow_keeps_its_thread_busy(
    isolation: str, loop: str
) -> None:
    program = subprocess.Popen(
        [sys.executable, "-c", _BUSY, isolation, loop],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    assert program.stdout is not None
    try:
        assert program.stdout.readline() == b"spinning\n"
        program.send_signal(signal.SIGINT)
        if loop == "runner":  # asyncio only notes the first one while the loop is busy
            while program.poll() is None:
                program.send_signal(signal.SIGINT)
                time.sleep(0.05)
        out, errors = program.communicate(timeout=60)
    finally:
        program.kill()
        program.communicate()
    assert out == b""
    assert b"KeyboardInterrupt" in errors
    assert program.returncode != 0
