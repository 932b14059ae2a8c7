from __future__ import annotations

import asyncio
import gc
from collections.abc import Callable
from typing import Any

import pytest

from holon_actors.errors import ConfigError
from holon_actors.flows import flow
from holon_actors.runtime import (
    Engine,
    ErrorRecovery,
    Execution,
    FlowExited,
    RateLimit,
    ResourceLimits,
    RetryBudget,
)
from holon_actors.runtime.execution import MOVES, level_of
from tests.runtime.sample_flows import add, echo, fail


async def test_an_execution_can_be_awaited_more_than_once_and_by_many() -> None:
    async with Engine() as engine:
        execution = engine.submit(add, (1, 2))

        async def wait() -> int:
            return await execution

        assert list(await asyncio.gather(wait(), wait(), execution)) == [3, 3, 3]
        assert await execution == execution.result() == 3


async def test_an_execution_has_an_id_a_flow_and_a_status() -> None:
    async with Engine(name="calc") as engine:
        first, second = engine.submit(add, (1, 2)), engine.submit(add, (3, 4))
        assert first.status == "queued"
        assert isinstance(first, Execution)
        assert (first.id, second.id) == ("calc/1", "calc/2")
        assert first.flow is add
        assert repr(second) == "<Execution calc/2 of 'add', queued>"
        await second
        assert (second.status, second.attempts) == ("succeeded", 1)


async def test_status_is_running_while_the_flow_runs_and_failed_after_an_error() -> None:
    statuses: list[str] = []
    async with Engine() as engine:
        look: Any = flow(lambda _: statuses.append(execution.status), name="look")
        execution: Execution[Any] = engine.submit(look, None)
        await execution
        failing = engine.submit(fail, "no")
        with pytest.raises(ValueError, match="no"):
            await failing
    assert statuses == ["running"]
    assert failing.status == "failed"


async def test_an_ended_execution_cannot_be_cancelled() -> None:
    async with Engine() as engine:
        execution = engine.submit(echo, 1)
        await execution
        assert not execution.cancel()
        assert execution.status == "succeeded"


async def test_a_flow_that_raises_cancelled_error_by_itself_has_failed() -> None:
    @flow
    async def give_up(_: object) -> None:
        raise asyncio.CancelledError

    async with Engine() as engine:
        execution = engine.submit(give_up)
        with pytest.raises(FlowExited, match="raised CancelledError"):
            await execution
        assert execution.status == "failed"
        assert engine.stats().cancelled == 0


@pytest.mark.slow
async def test_ended_executions_are_not_kept_by_the_engine() -> None:
    async with Engine() as engine:
        for isolation in ("inline", "thread", "loop"):
            await asyncio.gather(*[engine.submit(echo, n, isolation=isolation) for n in range(50)])
        await engine.execute(echo, 0)
        gc.collect()
        host = engine._workload  # other tests may have left engines of the same name
        kept = [o for o in gc.get_objects() if type(o) is Execution and o.host is host]
        # Idle executors may still hold the grant they had last.
        assert len(kept) <= 2 * engine.max_concurrency


def test_ends_are_final_and_every_state_can_be_reached() -> None:
    reached = {"queued"}.union(*MOVES.values())
    assert reached == set(MOVES)
    for end in ("succeeded", "failed", "cancelled", "timed-out"):
        assert MOVES[end] == frozenset()


# --- options ---


WRONG: list[tuple[Callable[..., object], dict[str, Any]]] = [
    (RateLimit, {"max_requests": "5"}),
    (RateLimit, {"max_requests": 2.5}),
    (RateLimit, {"max_requests": 1, "interval": "soon"}),
    (RateLimit, {"max_requests": 1, "burst": "2"}),
    (ErrorRecovery, {"max_retries": "3"}),
    (ErrorRecovery, {"max_retries": True}),
    (ErrorRecovery, {"max_crashes": 1.5}),
    (ErrorRecovery, {"delay": "soon"}),
    (ErrorRecovery, {"max_delay": None}),
    (ErrorRecovery, {"retry_on": [ValueError]}),
    (ErrorRecovery, {"retry_on": (ValueError, "x")}),
    (RetryBudget, {"ratio": "0.2"}),
    (ResourceLimits, {"sample_interval": "x"}),
    (ResourceLimits, {"cpu": "all"}),
]


@pytest.mark.parametrize(("setting", "values"), WRONG, ids=str)
def test_a_value_of_the_wrong_type_is_a_config_error_that_names_it(
    setting: Callable[..., object], values: dict[str, Any]
) -> None:
    with pytest.raises(ConfigError, match=list(values)[-1]):
        setting(**values)


def test_named_priorities_are_one_level_apart_and_numbers_stand_for_themselves() -> None:
    assert [level_of("low"), level_of("normal"), level_of("high")] == [-1, 0, 1]
    assert level_of(7) == 7


@pytest.mark.parametrize("priority", [True, 1.5, "urgent", [1], None, 10**400, -(10**7)])
def test_other_values_are_rejected_as_a_priority(priority: Any) -> None:
    with pytest.raises(ConfigError, match="priority"):
        level_of(priority)
