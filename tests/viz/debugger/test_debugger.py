"""The debugger on real flows: where they stop, what a command does, and what runs on meanwhile."""

from __future__ import annotations

import asyncio
import os
import threading
from contextvars import ContextVar
from typing import Any

import pytest

from holon_actors import FlowInputError, flow, flows, needs, resource
from holon_actors.errors import ConfigError
from holon_actors.flows import SystemClock, using_clock
from holon_actors.flows.clock import time_limits
from holon_actors.viz import (
    Debugger,
    DebuggerError,
    DebugState,
    NoSuchNode,
    NotPaused,
    StillRunning,
)


@flow(tags=("text",))
def slug(title: str) -> str:
    return "-".join(title.lower().split())


@flow
def loud(text: str) -> str:
    return text.upper()


@flow
async def twice(x: int) -> int:
    await asyncio.sleep(0)
    return 2 * x


@flow
def inc(x: int) -> int:
    return x + 1


@flow
def fail_below_ten(x: int) -> int:
    if x < 10:
        raise ValueError(f"{x} is too little")
    return x


pipeline = slug | flows.parallel(short=slug, loud=loud)


async def nodes_of(debugger: Debugger, value: Any, *, into: bool = False) -> list[str]:
    """Step through a flow, and return the nodes that it stopped at."""
    state = await debugger.run(value, stop_first=True)
    stops = []
    while state.status == "paused":
        assert state.node is not None
        stops.append(state.node)
        state = await (debugger.step_into() if into else debugger.step())
    return stops


async def test_a_flow_pauses_at_a_breakpoint_and_then_runs_to_its_result() -> None:
    debugger = Debugger(pipeline)
    debugger.set_breakpoint("slug", when=lambda value: value == "")
    await debugger.run("Hello World")
    assert debugger.state.status == "done"
    assert debugger.result == {"short": "hello-world", "loud": "HELLO-WORLD"}

    await debugger.run("")
    state = debugger.state
    assert (state.status, state.node, state.value) == ("paused", "slug", "")
    assert state.stack == ("pipe", "slug")
    debugger.edit("Another Title")
    await debugger.resume()
    assert debugger.result == {"short": "another-title", "loud": "ANOTHER-TITLE"}
    assert [run.node for run in debugger.history] == ["pipe", "slug", "parallel", "slug", "loud"]
    assert [run.number for run in debugger.history if run.edited] == [2]


@pytest.mark.parametrize("last", [inc, twice], ids=["sync", "async"])
async def test_a_step_runs_a_node_whole_and_a_step_into_stops_within(last: Any) -> None:
    made = inc | flows.retry(flow(inc | inc, name="both")) | last
    assert await nodes_of(Debugger(made), 1) == ["pipe", "inc", "retry", last.label]
    within = ["pipe", "inc", "retry", "both", "inc", "inc", last.label]
    assert await nodes_of(Debugger(made), 1, into=True) == within


async def test_a_step_out_runs_to_the_end_of_the_composition() -> None:
    debugger = Debugger(flow(slug | loud | loud, name="first") | slug)
    debugger.set_breakpoint("loud")
    await debugger.run("a")
    state = await debugger.step_out()
    assert state.path == "pipe[0]/first[2]/loud"  # its breakpoint comes first
    assert (await debugger.step_out()).path == "pipe[1]/slug"
    assert (await debugger.step_out()).status == "done"


async def test_run_to_stops_once() -> None:
    debugger = Debugger(flows.map(slug | loud))
    await debugger.run(["a", "b"], stop_first=True)
    assert (await debugger.run_to("loud")).value == "a"
    assert debugger.breakpoints == ()
    assert (await debugger.resume()).status == "done"


@pytest.mark.parametrize(
    ("value", "shown"),
    [({"x": "5", "y": 3}, {"x": 5, "y": 3}), ([5, 3], (5, 3)), (5, 5), ({"x": 5}, {"x": 5})],
)
async def test_the_input_of_several_parameters_is_shown_as_it_was_given(
    value: Any, shown: Any
) -> None:
    @flow
    def add(x: int, y: int = 3) -> int:
        return x + y

    debugger = Debugger(add | inc)
    debugger.set_breakpoint("add", when=lambda value: value == shown)
    assert (await debugger.run(value)).value == shown
    await debugger.resume()
    assert debugger.result == 9
    assert debugger.recording().test_case()["expected"] == 9


async def test_a_breakpoint_by_tag_and_one_by_id() -> None:
    debugger = Debugger(pipeline)
    by_tag = debugger.set_breakpoint(tag="text")
    assert (await debugger.run("A")).path == "pipe[0]/slug"
    assert (await debugger.resume()).path == "pipe[1]/parallel.short/slug"
    debugger.remove_breakpoint(by_tag)
    assert (await debugger.resume()).status == "done"
    debugger.set_breakpoint("pipe[1]/parallel.loud/loud")
    assert (await debugger.run("A")).node == "loud"
    await debugger.stop()


@pytest.mark.parametrize("stage", [inc, twice], ids=["sync", "async"])
async def test_an_error_stops_where_it_is_raised_and_an_edited_value_goes_on(stage: Any) -> None:
    debugger = Debugger(stage | fail_below_ten.retry(1, delay=0) | inc)
    debugger.set_breakpoint(on_error=True)
    state = await debugger.run(1)
    assert (state.node, state.value, str(state.error)) == (
        "fail_below_ten",
        2,
        "2 is too little",
    )
    again = await debugger.resume()  # `retry` runs the node once more
    assert (again.node, again.reason) == ("fail_below_ten", "breakpoint error")
    debugger.edit(20)
    assert (await debugger.resume()).status == "done"
    assert debugger.result == 21


async def test_the_error_of_a_flow_that_failed_is_its_result() -> None:
    debugger = Debugger(inc | fail_below_ten)
    state = await debugger.run(1)
    assert (state.status, str(state.error)) == ("failed", "2 is too little")
    with pytest.raises(ValueError, match="2 is too little"):
        _ = debugger.result
    assert [run.status for run in debugger.history] == ["failed", "succeeded", "failed"]


async def test_a_condition_on_an_error_gets_the_error() -> None:
    debugger = Debugger(flows.map(fail_below_ten.result()))
    debugger.set_breakpoint(on_error=True, when=lambda error: "3" in str(error))
    assert (await debugger.run([1, 3, 20])).value == 3
    assert (await debugger.resume()).status == "done"


async def test_a_condition_that_fails_stops_the_flow_and_says_so() -> None:
    debugger = Debugger(inc)
    debugger.set_breakpoint("inc", when=lambda value: value.missing)
    state = await debugger.run(1)
    assert "condition of breakpoint inc failed: AttributeError" in state.reason
    await debugger.resume()
    assert debugger.result == 2


async def test_at_a_breakpoint_other_branches_and_the_rest_of_the_program_run_on() -> None:
    ended = asyncio.Event()

    @flow
    async def other(x: int) -> int:
        await asyncio.sleep(0)
        ended.set()
        return x

    debugger = Debugger(flows.parallel(a=twice, b=other))
    debugger.set_breakpoint("twice")
    assert (await debugger.run(1)).node == "twice"
    await ended.wait()
    assert debugger.state.node == "twice"
    await debugger.resume()
    assert debugger.result == {"a": 2, "b": 1}


async def test_branches_that_pause_together_are_shown_one_after_the_other() -> None:
    debugger = Debugger(flows.map(twice))
    debugger.set_breakpoint("twice")
    state = await debugger.run([1, 2, 3])
    values = []
    while state.status == "paused":
        values.append(state.value)
        debugger.edit(10 * state.value)
        state = await debugger.resume()
    assert values == [1, 2, 3]
    assert debugger.result == [20, 40, 60]


async def test_a_synchronous_composition_of_an_async_flow_does_not_block_the_loop() -> None:
    setting: ContextVar[str] = ContextVar("setting")
    threads = set()

    @flow
    def begin(x: int) -> int:
        setting.set("by begin")
        threads.add(threading.get_ident())
        asyncio.get_running_loop()
        return x

    @flow
    def end(x: int) -> str:
        threads.add(threading.get_ident())
        return f"{x} {setting.get()}"

    made = twice | flow(begin | end, name="both") | flow(lambda text: text + setting.get())
    debugger = Debugger(made)
    debugger.set_breakpoint("end")
    assert (await debugger.run(1)).stack == ("pipe", "both", "end")
    await asyncio.sleep(0)
    await debugger.resume()
    assert debugger.result == "2 by beginby begin"
    assert threads == {threading.get_ident()}


async def test_a_flow_with_isolation_thread_has_a_thread_also_if_it_is_async() -> None:
    @flow(isolation="thread")
    async def where(x: int) -> bool:
        return threading.current_thread() is threading.main_thread()

    debugger = Debugger(where)
    debugger.set_breakpoint("where")
    await debugger.run(1)
    await debugger.resume()
    assert debugger.result is False


async def test_time_limits_of_async_flows_stand_still_while_the_flow_is_paused() -> None:
    limits: list[asyncio.Timeout] = []

    @flow
    def look(x: int) -> bool:
        limits.extend(time_limits.get() or ())
        return limits[0].when() is None

    both = flow(look | twice, name="both")
    within = flow(both | flow(lambda _: limits[0].when() is None, name="after"), name="limited")
    debugger = Debugger(flows.timeout(within, 60))
    debugger.set_breakpoint("twice")
    await debugger.run(1)
    assert limits[0].when() is None
    await debugger.resume()
    assert debugger.result is False


async def test_time_limits_of_synchronous_flows_do_not_count_a_pause() -> None:
    class Clock(SystemClock):
        now = 0.0

        def monotonic(self) -> float:
            return self.now

    debugger = Debugger(flows.timeout(inc, 1))
    debugger.set_breakpoint("inc")
    with using_clock(Clock()) as clock:
        await debugger.run(1)
    assert isinstance(clock, Clock)
    clock.now = 100.0
    await debugger.resume()
    assert debugger.result == 2


async def test_a_branch_that_is_cancelled_while_it_is_paused_is_withdrawn() -> None:
    release, ended = asyncio.Event(), asyncio.Event()

    @flow
    async def quick(x: int) -> int:
        await release.wait()
        return -x

    debugger = Debugger(flows.race([twice, quick]) | flow(lambda _: ended.set(), name="end"))
    debugger.set_breakpoint("twice")
    await debugger.run(1)
    release.set()
    await ended.wait()
    assert (await debugger.wait()).status == "done"
    assert [run.node for run in debugger.history if run.status == "cancelled"] == ["twice"]


@pytest.mark.parametrize("made", [inc | inc, twice | inc, inc | twice | flow(inc | inc, name="i")])
async def test_stop_ends_a_paused_flow(made: Any) -> None:
    async with Debugger(made) as debugger:
        debugger.set_breakpoint("inc")
        await debugger.run(1)
    assert debugger.state.status == "failed"
    assert isinstance(debugger.state.error, asyncio.CancelledError)


async def test_stop_ends_an_async_flow_that_waits_in_a_thread_of_its_own() -> None:
    begun = threading.Event()

    @flow(isolation="thread")
    async def forever(x: int) -> None:
        begun.set()
        await asyncio.Event().wait()

    debugger = Debugger(forever)
    running = asyncio.create_task(debugger.run(1))
    await asyncio.to_thread(begun.wait)
    await debugger.stop()
    assert (await running).status == "failed"


def test_a_debugger_belongs_to_one_event_loop() -> None:
    debugger = Debugger(inc | inc)
    asyncio.run(debugger.run(1, stop_first=True))

    async def go_on() -> None:
        with pytest.raises(DebuggerError, match="another event loop"):
            debugger.step()
        with pytest.raises(DebuggerError, match="another event loop"):
            await debugger.wait()

    asyncio.run(go_on())
    debugger._runner.abandon()


async def test_branches_that_were_stepped_into_go_on_together() -> None:
    debugger = Debugger(flows.map(twice))
    await debugger.run([1, 2, 3], stop_first=True)
    assert (await debugger.step()).value == 1
    assert (await debugger.step()).value == 2
    assert (await debugger.resume()).status == "done"
    assert debugger.result == [2, 4, 6]


async def test_run_to_stops_one_of_several_branches() -> None:
    debugger = Debugger(flows.map(inc | twice))
    await debugger.run([1, 2, 3], stop_first=True)
    assert (await debugger.run_to("twice")).value == 2
    await debugger.resume()
    assert debugger.result == [4, 6, 8]


async def test_a_command_that_is_not_awaited_acts_all_the_same() -> None:
    debugger = Debugger(slug | loud)
    debugger.set_breakpoint("slug")
    await debugger.run("a")
    debugger.step()
    assert (await debugger.wait()).node == "loud"
    await debugger.stop()


async def test_an_exit_of_the_flow_fails_the_flow_only() -> None:
    @flow
    async def leave(x: int) -> int:
        raise SystemExit(x)

    state = await Debugger(inc | leave).run(1)
    assert (state.status, type(state.error)) == ("failed", SystemExit)


async def test_the_history_keeps_the_latest_runs() -> None:
    debugger = Debugger(flows.repeat(inc, 100), history_limit=10)
    await debugger.run(0)
    assert [run.value for run in debugger.history] == list(range(90, 100))


async def test_wrong_use_is_refused_with_the_reason() -> None:
    debugger = Debugger(slug | loud)
    with pytest.raises(NoSuchNode, match="no node 'slgu': did you mean 'slug'"):
        debugger.set_breakpoint("slgu")
    with pytest.raises(NoSuchNode, match="no tag 'speech'"):
        debugger.set_breakpoint(tag="speech")
    with pytest.raises(ConfigError, match="set_breakpoint"):
        debugger.set_breakpoint()
    with pytest.raises(NotPaused, match="this one is new"):
        debugger.step()
    with pytest.raises(StillRunning):
        _ = debugger.result
    with pytest.raises(FlowInputError):
        await debugger.run(5)
    assert debugger.state == DebugState(status="new")
    await debugger.run("a", stop_first=True)
    with pytest.raises(StillRunning, match="the flow is paused"):
        await debugger.run("b")
    await debugger.stop()


async def test_a_stage_with_process_isolation_is_debugged_in_a_thread_with_its_resources() -> None:
    log = []

    @resource
    def model():
        yield 10
        log.append("closed")

    @flow(isolation="process")
    def embed(x, model=needs(model)):
        return x * model, os.getpid(), threading.current_thread() is threading.main_thread()

    async def first(x):
        return x

    debugger = Debugger(first | embed)
    debugger.set_breakpoint("embed")
    await debugger.run(1)
    debugger.edit(2)
    await debugger.resume()
    assert (debugger.result, log) == ((20, os.getpid(), False), ["closed"])


def test_only_a_flow_can_be_debugged() -> None:
    with pytest.raises(ConfigError, match="expected a flow"):
        Debugger(len)  # type: ignore[arg-type]


async def test_a_breakpoint_takes_a_flow_in_place_of_its_name() -> None:
    debugger = Debugger(slug | loud)
    debugger.set_breakpoint(loud)
    await debugger.run("Green Tea")
    assert debugger.state.node == "loud"
    await debugger.resume()


async def test_a_breakpoint_at_the_first_node_is_also_the_stop_of_stop_first() -> None:
    debugger = Debugger(pipeline)
    debugger.set_breakpoint(pipeline.graph().root.id)
    assert (await debugger.run("Hello", stop_first=True)).reason.startswith("breakpoint")
    assert (await debugger.resume()).status == "done"
