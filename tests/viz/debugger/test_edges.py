"""The debugger at the very beginning and end of a run, and with what a run leaves behind."""

from __future__ import annotations

import asyncio
import threading
from typing import Any

import pytest

from holon_actors import blocking, flow, flows
from holon_actors.flows.clock import time_limits
from holon_actors.viz import Debugger, Playback, RecordingError
from tests.support.waiting import until


@flow
def inc(x: int) -> int:
    return x + 1


@flow
def dec(x: int) -> int:
    return x - 1


@flow
async def twice(x: int) -> int:
    return 2 * x


@pytest.mark.parametrize("made", [twice, (inc | dec).with_meta(isolation="loop")])
async def test_stop_ends_a_flow_that_has_not_begun_yet(made: Any) -> None:
    debugger = Debugger(made)
    running = asyncio.create_task(debugger.run(1))
    await asyncio.sleep(0)
    assert (debugger.state.status, debugger.history) == ("running", ())
    async with asyncio.timeout(30):
        await debugger.stop()
    assert isinstance((await running).error, asyncio.CancelledError)


async def test_stop_may_come_when_the_thread_of_an_async_flow_has_just_ended() -> None:
    debugger = Debugger(twice.with_meta(isolation="thread"))
    before = set(threading.enumerate())
    running = asyncio.create_task(debugger.run(1))
    await asyncio.sleep(0)
    for thread in set(threading.enumerate()) - before:
        thread.join()  # this loop hears of the end only afterwards
    await debugger.stop()
    assert (await running).status == "done"


async def test_a_condition_whose_result_is_neither_true_nor_false_stops_the_flow() -> None:
    class Array:
        def __bool__(self) -> bool:
            raise ValueError("ambiguous")

    async with Debugger(inc) as debugger:
        debugger.set_breakpoint("inc", when=lambda _: Array())
        state = await debugger.run(1)
        assert state.reason == "the condition of breakpoint inc failed: ValueError: ambiguous"


async def test_run_to_is_over_at_a_breakpoint() -> None:
    async with Debugger(flows.map(inc | dec)) as debugger:
        await debugger.run([1, 2], stop_first=True)
        second = debugger.set_breakpoint("inc", when=lambda value: value == 1)
        assert (await debugger.run_to("dec")).node == "inc"
        assert debugger.breakpoints == (second,)
        assert (await debugger.resume()).status == "done"


async def test_run_to_a_node_that_never_came_does_not_stop_the_next_run() -> None:
    async with Debugger(inc | dec) as debugger:
        at_dec = debugger.set_breakpoint("dec")
        await debugger.run(1)
        debugger.remove_breakpoint(at_dec)
        assert (await debugger.run_to("inc")).status == "done"
        assert (await debugger.run(1)).status == "done"


async def test_an_edit_that_has_left_the_history_still_makes_no_case() -> None:
    debugger = Debugger(dec | flows.repeat(inc, 20), history_limit=5)
    debugger.set_breakpoint("dec")
    await debugger.run(1)
    debugger.edit(100)
    await debugger.resume()
    with pytest.raises(RecordingError, match="a value was edited at 'dec'"):
        debugger.recording().test_case()
    await debugger.run(1)
    await debugger.resume()
    assert debugger.recording().test_case()["expected"] == 20


async def test_a_step_at_the_outermost_node_of_a_recording_goes_into_it() -> None:
    debugger = Debugger(inc | dec)
    await debugger.run(1)
    playback = Playback(debugger.recording())
    runs = [playback.step() for _ in range(3)]
    assert [run and run.node for run in runs] == ["inc", "dec", None]


def test_the_time_limit_of_a_blocking_debugger_holds_for_cancel() -> None:
    begun, let_go = threading.Event(), threading.Event()

    @flow
    def stuck(x: int) -> None:
        begun.set()
        let_go.wait(30)

    with blocking.Debugger(stuck, timeout=0.01) as debugger:
        try:
            with pytest.raises(TimeoutError):
                debugger.run(1)
            assert begun.wait(30)
            with pytest.raises(TimeoutError):
                debugger.cancel()
        finally:
            let_go.set()


@pytest.mark.parametrize("node", ["twice", "dec"])
@pytest.mark.parametrize("isolation", ["thread", "process"])
async def test_a_pause_in_an_isolated_async_stage_stops_the_time_limits_around_it(
    isolation: str, node: str
) -> None:
    limits: list[asyncio.Timeout] = []

    async def counts(_: object) -> bool:
        limits.extend(time_limits.get() or ())
        return limits[0].when() is not None

    stage = flow(twice | flow(inc | dec, name="both"), name="stage").with_meta(isolation=isolation)
    async with Debugger(flows.timeout(flow(counts) | int | stage | counts, 60)) as debugger:
        debugger.set_breakpoint(node)
        await debugger.run(1)
        await until(lambda: limits[0].when() is None)  # the stage notifies this loop
        await debugger.resume()
        assert debugger.result is True


async def test_a_case_has_the_input_from_before_a_node_modified_it() -> None:
    debugger = Debugger(flow(lambda order: order["items"].pop()))
    await debugger.run({"items": [1, 2]})
    case = debugger.recording().test_case("last")
    assert case == {"name": "last", "input": {"items": [1, 2]}, "expected": 2}
