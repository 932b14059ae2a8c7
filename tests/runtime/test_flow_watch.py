"""What an engine tells of its flows while somebody watches it."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import flows
from holon_actors.runtime import Engine
from holon_actors.runtime.engine_actors import WatchFlows
from holon_actors.runtime.monitoring.flow_watch import IDLE_S, FlowWatch
from holon_actors.runtime.monitoring.node_timings import Timing
from tests.runtime.sample_flows import echo, fail


async def watched(engine: Engine) -> dict[str, Any]:
    """Return the flows by name."""
    await asyncio.sleep(0)  # the end of an execution is noted in an iteration of its own
    found = await engine.ref.ask(WatchFlows())
    return {each["name"]: each for each in found["flows"]}


@pytest.mark.parametrize("isolation", ["inline", "loop", "thread"])
async def test_runs_and_nodes_are_timed_while_somebody_watches(isolation: Any) -> None:
    twice = flows.pipe(echo, echo).with_meta(name="twice")
    async with Engine(isolation=isolation) as engine:
        await engine.execute(twice, 1)
        assert await watched(engine) == {}
        await engine.execute(twice, 1)
        found = (await watched(engine))["twice"]
        assert (found["runs"], found["failed"], found["running"]) == (1, 0, 0)
        assert [node["timing"]["runs"] for node in found["nodes"]] == [1, 1, 1]
        assert found["edges"] == [[found["nodes"][1]["id"], found["nodes"][2]["id"]]]


async def test_failures_are_counted_and_stay_the_callers_own() -> None:
    async with Engine() as engine:
        await watched(engine)
        with pytest.raises(ValueError, match="no stock"):
            await engine.execute(fail, "no stock")
        found = (await watched(engine))["fail"]
        assert (found["runs"], found["failed"]) == (1, 1)
        assert found["nodes"][0]["timing"]["failed"] == 1


@pytest.mark.system
async def test_a_worker_process_adds_up_what_its_nodes_take() -> None:
    each = flows.map(echo).with_meta(name="each")
    async with Engine(isolation="process") as engine:
        await watched(engine)
        assert await engine.execute(each, [1, 2, 3]) == [1, 2, 3]
        found = (await watched(engine))["each"]
    assert [node["timing"]["runs"] for node in found["nodes"]] == [1, 3]


async def test_a_trace_that_the_caller_wants_has_its_spans_all_the_same() -> None:
    async with Engine() as engine:
        await watched(engine)
        execution = engine.submit(echo, 1, trace=True)
        await execution
        assert execution.trace is not None
        assert [span.name for span in execution.trace] == ["echo"]
        assert (await watched(engine))["echo"]["runs"] == 1


async def test_a_flow_that_waits_for_another_in_its_engine_frees_its_slot_as_ever() -> None:
    @flows.flow
    async def outer(value: int) -> int:
        return await engine.execute(echo, value)

    async with Engine(max_concurrency=1) as engine:
        await watched(engine)
        assert await engine.execute(outer, 7) == 7
        assert set(await watched(engine)) == {"outer", "echo"}


async def test_nothing_is_measured_once_nobody_asks() -> None:
    now = 0.0
    async with Engine() as engine:
        engine._monitor.calls.watch = FlowWatch(lambda: now)
        now = IDLE_S + 1
        execution = engine.submit(echo, 1)
        assert engine._monitor.calls.watch is None
        assert execution.trace is None
        await execution


async def test_as_many_flows_are_known_as_there_is_room_for() -> None:
    async with Engine() as engine:
        await watched(engine)
        for number in range(60):
            await engine.execute(echo.with_meta(name=f"f{number}"), 1)
        found = await watched(engine)
        assert len(found) == 50
        assert "f59" in found


def test_the_mean_follows_the_latest_runs() -> None:
    timing = Timing()
    for took_s in [1.0] * 10 + [3.0] * 50:
        timing.add(took_s, failed=False)
    assert 2.9 < timing.mean_s < 3.0
    assert timing.plain() == {"runs": 60, "failed": 0, "mean_s": timing.mean_s, "max_s": 3.0}


def test_merged_timings_are_those_of_all_runs() -> None:
    one, other, both = Timing(), Timing(), Timing()
    for number, took_s in enumerate([1.0, 2.0, 3.0, 4.0]):
        (one if number < 2 else other).add(took_s, failed=number == 3)
        both.add(took_s, failed=number == 3)
    one.merge(other)
    assert one.plain() == pytest.approx(both.plain())
