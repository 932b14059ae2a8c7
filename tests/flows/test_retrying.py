"""`RetryAfter`, functions as `retry_on` and the numbers of attempts, without a store."""

from __future__ import annotations

import asyncio
import math
import pickle
import time
from datetime import UTC, datetime, timedelta, timezone
from typing import Union

import pytest

from holon_actors import ConfigError, HolonError, NotFound, current_call, flow, flows
from holon_actors.actors.remote import error_codec
from holon_actors.flows import FlowInputError, RetryAfter, using_clock
from holon_actors.flows.composition_codec import composition_of
from holon_actors.flows.retrying import asked_backoff
from holon_actors.runtime import Engine, ErrorRecovery
from holon_actors.testing import Simulation
from tests.support.flow_clock import FakeClock


class Script:
    """Raises the given errors in turn, and then returns the numbers of all attempts."""

    def __init__(self, *errors):
        self.errors = list(errors)
        self.attempts = []
        self.times = []

    def __call__(self, _=None):
        self.attempts.append(current_call().attempt)
        if self.errors:
            raise self.errors.pop(0)
        return self.attempts

    async def run(self, _=None):
        self.times.append(asyncio.get_running_loop().time())
        return self()

    @property
    def waits(self):
        return [round(at - self.times[n], 1) for n, at in enumerate(self.times[1:])]


def simulate(scenario):
    return Simulation(seed=1, time_max=100_000).run(lambda _: scenario())


def steady(part, times, delay=1, **options):
    return flows.retry(part, times, delay=delay, backoff="constant", jitter=False, **options)


# --- RetryAfter ---


@pytest.mark.parametrize("given", [-0.001, -5, timedelta(-1)])
def test_retry_after_a_negative_duration_does_not_wait(given):
    assert RetryAfter(given).seconds == 0


@pytest.mark.parametrize("given", [7_200, 7_200.0, "2h", "7200", timedelta(hours=2)])
def test_retry_after_overrides_retry_on_jitter_and_max_delay(given):
    script = Script(RetryAfter(given))
    with using_clock(FakeClock()) as clock:
        started = clock.monotonic()
        assert flows.retry(script, 1, max_delay=1, retry_on=KeyError)(0) == [1, 2]
        assert clock.monotonic() - started == 7_200


def test_retry_after_waits_until_a_time_and_not_for_one_in_the_past():
    async def scenario():
        now = datetime.fromtimestamp(time.time(), timezone(timedelta(hours=-5)))
        first = datetime.min.replace(tzinfo=timezone(timedelta(hours=5)))
        script = Script(RetryAfter(now + timedelta(hours=1)), RetryAfter(now), RetryAfter(first))
        await steady(script.run, 3)(0)
        assert script.waits == [3_600, 0, 0]

    simulate(scenario)


def test_the_last_retry_after_is_an_ordinary_error_for_the_retry_around():
    async def scenario():
        script = Script(*(RetryAfter(100) for _ in range(3)))
        assert await steady(steady(script.run, 1), 1, delay=5)(0) == [1, 2, 3, 4]
        assert script.waits == [100, 5, 100]
        script = Script(RetryAfter(100), last := RetryAfter(100))
        with pytest.raises(RetryAfter) as raised:
            await steady(steady(script.run, 1), 1, retry_on=KeyError)(0)
        assert raised.value is last

    simulate(scenario)


def test_a_flow_may_raise_the_same_retry_after_in_each_call():
    async def scenario():
        script = Script(*[RetryAfter(100)] * 3)
        await steady(steady(script.run, 1), 1, delay=5)(0)
        assert script.waits == [100, 5, 100]

    simulate(scenario)


@pytest.mark.parametrize(
    "given",
    [-math.inf, math.nan, math.inf, 1e300, 10**400, timedelta.max, "soon", None, True],
    ids=lambda given: repr(given)[:20],
)
def test_retry_after_rejects_what_is_no_duration(given):
    with pytest.raises(ConfigError, match="RetryAfter"):
        RetryAfter(given)


def test_retry_after_rejects_a_datetime_without_a_time_zone():
    with pytest.raises(ConfigError, match="a datetime with a time zone"):
        RetryAfter(datetime(2030, 1, 1))


def test_the_last_datetime_is_a_wait_that_the_system_can_make():
    backoff = asked_backoff(RetryAfter(datetime.max.replace(tzinfo=UTC)))
    assert 0 < backoff.seconds_from(0) < 2**63 / 1e9


@pytest.mark.parametrize("given", [2.5, datetime(2030, 1, 1, tzinfo=UTC)])
def test_retry_after_keeps_its_wait_in_another_process_and_on_another_node(given):
    error = RetryAfter(given)
    assert isinstance(error, HolonError)
    for copy in (
        pickle.loads(pickle.dumps(error)),
        error_codec.rebuild(error_codec.describe(error)),
    ):
        assert (type(copy), str(copy)) == (RetryAfter, str(error))
        assert (copy.seconds or copy.until) == given
        assert asked_backoff(copy) == asked_backoff(error)


def test_a_retry_after_with_damaged_attributes_is_an_ordinary_error():
    error = RetryAfter(1)
    error.seconds = "never"
    assert asked_backoff(error) is None


# --- retry_on ---


def test_a_function_decides_which_errors_are_retried():
    script = Script(OSError(503, "busy"), OSError(400, "bad"), OSError(503, "busy"))
    with pytest.raises(OSError, match="bad"):
        steady(script, 5, 0, retry_on=lambda error: error.errno >= 500)(0)
    assert script.attempts == [1, 2]


def test_a_function_may_accept_a_rejection_but_no_invalid_input():
    script = Script(NotFound("not yet"), FlowInputError("f", None, "bad"))
    with pytest.raises(FlowInputError):
        steady(script, 5, 0, retry_on=lambda _: True)(0)
    assert script.attempts == [1, 2]


async def accepts(_):
    return True


@pytest.mark.parametrize(
    ("retry_on", "note"),
    [
        (lambda error: error.response, "retry_on raised AttributeError"),
        (lambda error: accepts(error), "retry_on returned an awaitable"),
    ],
)
def test_a_broken_function_leaves_the_error_of_the_flow_with_a_note(retry_on, note):
    script = Script(KeyError("k"))
    with pytest.raises(KeyError) as raised:
        steady(script, 5, 0, retry_on=retry_on)(0)
    assert note in "".join(raised.value.__notes__)
    assert script.attempts == [1]


@pytest.mark.parametrize(
    "retry_on",
    [accepts, flow(accepts), lambda: True, int, KeyError | OSError, Union[KeyError, OSError]],  # noqa: UP007
)
def test_retry_rejects_a_function_that_cannot_decide(retry_on):
    with pytest.raises(ConfigError, match=r"retry\(retry_on="):
        flows.retry(Script(), retry_on=retry_on)


def test_an_engine_rejects_an_async_function_too():
    with pytest.raises(ConfigError, match="not async"):
        ErrorRecovery(retry_on=accepts)


@flow
def third_time(_: int) -> int:
    if current_call().attempt < 3:
        raise RetryAfter(0)
    return current_call().attempt


def test_a_function_is_not_sent_to_a_worker():
    with pytest.raises(ConfigError, match=r"the lambda at .* cannot be sent to a worker"):
        composition_of(third_time.retry(retry_on=lambda _: True))


# --- attempts ---


def test_the_attempt_is_1_outside_of_a_retry_and_after_it():
    retried = steady(Script(KeyError(), KeyError()), 2, 0)
    assert (retried | flow(lambda seen: [*seen, current_call().attempt]))(0) == [1, 2, 3, 1]
    with pytest.raises(KeyError):
        steady(Script(KeyError(), KeyError()), 1, 0)(0)
    assert current_call().attempt == 1


async def test_each_item_of_a_map_counts_its_own_attempts():
    async def until(number):
        await asyncio.sleep(0)
        if current_call().attempt < number:
            raise KeyError
        return current_call().attempt

    assert await steady(until, 5, 0).map()([3, 1, 4]) == [3, 1, 4]


def test_an_engine_waits_for_retry_after_and_counts_its_attempts():
    async def scenario():
        script = Script(RetryAfter(100), OSError(), RetryAfter(200), RetryAfter(300))
        recovery = ErrorRecovery(3, "constant", 1, 1, jitter=False, retry_on=OSError)
        async with Engine(error_recovery=recovery) as engine:
            with pytest.raises(RetryAfter, match="300"):
                await engine.execute(flow(script.run), 0)
        assert (script.attempts, script.waits) == ([1, 2, 3, 4], [100, 1, 200])

    simulate(scenario)


def test_an_engine_does_not_wait_for_a_retry_after_beyond_the_deadline():
    async def scenario():
        async with Engine(error_recovery=ErrorRecovery()) as engine:
            with pytest.raises(RetryAfter, match="deadline"):
                await engine.execute(flow(Script(RetryAfter(100)).run), 0, timeout=10)

    simulate(scenario)


@pytest.mark.parametrize(
    "isolation", ["inline", "thread", pytest.param("process", marks=pytest.mark.system)]
)
async def test_attempts_are_counted_with_each_isolation(isolation):
    step = flow(third_time, isolation=isolation)
    async with Engine() as engine:
        assert await engine.execute(step.retry(2), 0) == 3
        assert await engine.execute(step.retry(2, retry_on=KeyError), 0) == 3
        assert await engine.execute(step.retry(2, retry_on=lambda _: False), 0) == 3
        assert await engine.execute(step.retry(1).retry(1, delay=0), 0) == 3
        with pytest.raises(RetryAfter):
            await engine.execute(step, 0)
    async with Engine(error_recovery=ErrorRecovery()) as engine:
        assert await engine.execute(step, 0) == 3


@pytest.mark.parametrize(
    "retry_on",
    [Union[KeyError, OSError], KeyError | OSError, int, [KeyError], lambda: True],  # noqa: UP007
)
def test_an_engine_and_a_flow_reject_the_same_values_of_retry_on(retry_on):
    with pytest.raises(ConfigError, match=r"ErrorRecovery\(retry_on"):
        ErrorRecovery(retry_on=retry_on)
    with pytest.raises(ConfigError, match=r"retry\(retry_on"):
        flows.retry(str, retry_on=retry_on)
