"""`sleep`, `wait_for_event` and `child` without a store."""

from __future__ import annotations

import asyncio
import pickle
import time
from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import pytest

from holon_actors import ConfigError, Engine, FlowTimeout, flow, flows
from holon_actors.flows import coerce_input
from holon_actors.flows.fingerprints.fingerprint import fingerprint_of
from holon_actors.flows.running import StepInfo, current_step
from holon_actors.flows.signatures.result_type import result_hint
from holon_actors.flows.stages import is_durable
from holon_actors.integrations.http.binding import Binding
from holon_actors.testing import Simulation
from holon_actors.viz.flow_drawing import draw
from tests.support.virtual_time import run_virtual

HOUR_S = 3600


@flow(pure=True)
def add(x: int, y: int = 1) -> int:
    return x + y


@flow
def count(items: list[int], times: int = 1) -> int:
    return len(items) * times


def timed(make: Any) -> tuple[Any, float]:
    async def main() -> tuple[Any, float]:
        return await make(), asyncio.get_running_loop().time()

    return run_virtual(main())


@pytest.mark.parametrize("hour", [3600, 3600.0, "1h", "PT60M", timedelta(hours=1)])
def test_a_sleep_returns_its_input_after_the_duration(hour: Any) -> None:
    assert timed(lambda: flows.sleep(hour)("in")) == ("in", pytest.approx(HOUR_S))
    assert timed(lambda: flows.sleep(hour)) == (None, pytest.approx(HOUR_S))


@pytest.mark.parametrize(
    "bad", [-1, float("nan"), float("inf"), True, None, "soon", timedelta(-1), datetime(2030, 1, 1)]
)
def test_an_invalid_duration_is_rejected_when_the_sleep_is_defined(bad: Any) -> None:
    with pytest.raises(ConfigError, match=r"sleep\(duration_or_datetime=.*: expected"):
        flows.sleep(bad)


def test_timeouts_and_retry_delays_take_strings_and_timedeltas() -> None:
    assert add.timeout("7d").body.limit_s == add.timeout(timedelta(7)).body.limit_s == 604_800
    policy = add.retry(delay="5m", max_delay=timedelta(hours=1)).body.policy
    assert (policy.delay_s, policy.delay_max_s) == (300, HOUR_S)
    with pytest.raises(ConfigError, match=r"timeout\(seconds='0s'\): expected a duration above 0"):
        add.timeout("0s")


def test_one_sleep_can_run_in_several_tasks_and_each_can_be_cancelled() -> None:
    pause = flows.sleep("1h")

    async def main() -> list[Any]:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(pause) for _ in range(3)]
            tasks[0].cancel()
            await flows.sleep(1)
            tasks[1].cancel()
            assert await asyncio.gather(flows.sleep(1), flows.sleep(2)) == [None, None]
        return [task.cancelled() for task in tasks]

    assert timed(main) == ([True, True, False], pytest.approx(HOUR_S))


def test_a_wait_with_a_timeout_can_be_awaited_too() -> None:
    with pytest.raises(FlowTimeout, match="'sleep' took longer than 60 s"):
        timed(lambda: flows.timeout(flows.sleep("1h"), "1m"))


def test_a_durable_function_sleeps_in_virtual_time_on_a_simulated_engine() -> None:
    @flow(durable=True)
    async def remind(x: int) -> tuple[int, float]:
        began = await flows.step(time.time)
        await asyncio.gather(flows.sleep("1h"), asyncio.create_task(flows.sleep(5)))
        await flows.sleep(datetime.fromtimestamp(began + 7200, timezone(timedelta(hours=9))))
        await flows.sleep(datetime.min.replace(tzinfo=UTC))
        return await flows.child(add)(x, y=2), await flows.step(time.time) - began

    async def main(sim: Simulation) -> Any:
        async with Engine() as engine:
            return await engine.execute(remind, "1")

    assert Simulation().run(main) == (3, pytest.approx(7200, abs=1))


def test_a_pipe_has_the_types_of_the_stages_between_its_sleeps() -> None:
    delayed = flows.sleep(0) | flows.sleep(0) | add | flows.sleep(0)
    assert delayed.signature == add.signature
    assert delayed.input_schema() == add.input_schema()
    assert delayed.output_schema() == {"type": "integer"}
    assert result_hint(delayed) is int
    assert delayed.meta.pure
    assert run_virtual(delayed(1, y=5)) == 6
    assert run_virtual(delayed.apply(coerce_input(delayed, {"x": "2"}))) == 3


async def test_the_stages_around_a_sleep_keep_their_isolation() -> None:
    threaded = add.with_meta(isolation="thread")
    async with Engine() as engine:
        staged = flows.sleep(0) | threaded | flows.sleep(0) | flows.child(threaded)
        assert await engine.execute(staged, ["1", "2"]) == 4


def test_an_event_takes_no_input_and_has_its_type_as_the_result() -> None:
    approved = flows.wait_for_event("approved", bool, timeout="1h")
    assert (approved.input_schema(), approved.output_schema()) == ({}, {"type": "boolean"})
    assert result_hint(add | approved) is bool
    assert not Binding(approved, None).hints
    assert approved.graph().root.details == {"name": "approved", "timeout": HOUR_S}


def test_waiting_for_an_event_needs_a_store() -> None:
    with pytest.raises(ConfigError, match=r"wait_for_event\('go'\) needs a store"):
        timed(lambda: flows.wait_for_event("go"))


@pytest.mark.parametrize("arguments", [("",), (3,), ("go", "7d"), ("go", 5), ("go", bool, -1)])
def test_invalid_arguments_of_an_event_are_rejected(arguments: tuple[Any, ...]) -> None:
    with pytest.raises(ConfigError, match=r"wait_for_event\((name|type|timeout)="):
        flows.wait_for_event(*arguments)


@pytest.mark.parametrize("wait", [flows.sleep(0), flows.wait_for_event("go")], ids=repr)
async def test_a_step_cannot_wait(wait: Any) -> None:
    current_step.set(StepInfo("job", "key"))
    with pytest.raises(ConfigError, match="inside a step"):
        await wait


async def test_a_child_is_called_as_its_flow_is() -> None:
    assert flows.child(count).signature == count.signature
    assert await flows.child(count)([7, 8]) == 2
    assert await flows.child(count)([7, 8], times=3) == 6
    assert await flows.child(add.map())([1, 2]) == [2, 3]


def test_a_flow_is_durable_if_any_part_is_or_waits_for_an_event() -> None:
    marked = flow(add | add, durable=True)
    assert is_durable(marked)
    assert is_durable(flows.child(marked).retry())
    assert is_durable(add | flows.race([flows.wait_for_event("go"), flows.sleep(1)]))
    assert not is_durable(add | flows.sleep(1) | flows.child(add))


def test_waits_survive_pickling_and_differ_in_their_fingerprints() -> None:
    waits = [
        *map(flows.sleep, (1, 2, datetime(2030, 1, 1, tzinfo=UTC))),
        *(flows.wait_for_event(*each) for each in (["a"], ["b"], ["a", int], ["a", int, 5])),
        *map(flows.child, (add, count)),
    ]
    for wait in waits:
        copy = pickle.loads(pickle.dumps(wait))
        assert (type(copy), copy.graph()) == (type(wait), wait.graph())
        assert fingerprint_of(copy) == fingerprint_of(wait)
    assert len(set(map(fingerprint_of, waits))) == len(waits)


def test_waits_are_shown_in_the_structure_of_a_flow() -> None:
    whole = flows.sleep(5) | flows.wait_for_event("go") | flows.child(add)
    assert repr(whole) == "<flow pipe(sleep, wait_for_event, child(add))>"
    drawn = repr(draw(whole.graph()))
    assert "seconds=5" in drawn
    assert "name=go" in drawn
