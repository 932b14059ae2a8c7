"""Outside of a job, each run of a function has one idempotency key in all attempts."""

import asyncio
import itertools
from dataclasses import dataclass
from functools import partial

import pytest

from holon_actors import ConfigError, Engine, ErrorRecovery, current_call, flow, flows

TICKETS = itertools.count()


@dataclass
class Order:
    id: int


def take(value):
    return [flows.idempotency_key()]


async def take_async(value):
    await asyncio.sleep(0)
    return [flows.idempotency_key()]


def take_more(keys):
    return [*keys, flows.idempotency_key()]


def take_as(name, value):
    return [flows.idempotency_key()]


def flat(lists):
    return [key for keys in lists for key in keys]


def take_through_flows(value):
    return [flows.idempotency_key(), *flow(take)(1), *flow(take)(1), *flows.retry(take)(2)]


def orders(_):
    return [Order(1), Order(2), Order(2)]


def in_place(isolation):
    return flow(take, isolation=isolation)


# Each flow returns the keys that it has taken.
SHAPES = {
    "a function": (flow(take), 1),
    "an async function": (flow(take_async), 1),
    "one function in two stages": (flow(take) | take_more | take_more, 3),
    "after a stage with a new result": (flow(lambda _: next(TICKETS)) | take, 1),
    "items": (flow(orders) | flows.map(take) | flat, 3),
    "async items": (flow(orders) | flows.map(take_async) | flat, 3),
    "items in threads": (flow(orders) | flows.map(in_place("thread")) | flat, 3),
    "branches": (flows.parallel([partial(take_as, "a"), partial(take_as, "b")]) | flat, 2),
    "an inner retry": (flows.retry(take) | take_more, 2),
    "under a timeout": (flows.timeout(take_async, 60), 1),
    "flows that a function calls": (flow(take_through_flows), 4),
    "a process": pytest.param(in_place("process"), 1, marks=pytest.mark.system),
    "items in processes": pytest.param(
        flow(orders) | flows.map(in_place("process")) | flat, 3, marks=pytest.mark.system
    ),
}


@pytest.mark.parametrize("layer", ["retry", "engine"])
@pytest.mark.parametrize(("taking", "count"), SHAPES.values(), ids=SHAPES)
async def test_each_attempt_gets_the_same_keys_and_each_call_new_ones(taking, count, layer):
    attempts = []

    def lose_first_response(keys):
        attempts.append(sorted(keys))
        if current_call().attempt == 1:
            raise ConnectionError

    failing = taking | lose_first_response
    recovery = ErrorRecovery(delay=0) if layer == "engine" else None
    async with Engine(error_recovery=recovery) as engine:
        for _ in range(2):
            await engine.execute(failing if recovery else failing.retry(delay=0), 1)
    first, retried, of_next_call, _ = attempts
    assert first == retried
    assert len({*first, *of_next_call}) == 2 * count


@pytest.mark.parametrize("sends_by", ["map", "loop"])
def test_an_event_keeps_its_key_when_a_retry_loads_fewer_events(sends_by):
    unsent = ["paid", "shipped"]
    requests = []

    @flow
    def send(event):
        requests.append((event, flows.idempotency_key()))
        if len(requests) == 2:
            raise ConnectionError
        unsent.remove(event)

    send_all = flows.map(send) if sends_by == "map" else lambda events: [*map(send, events)]
    (flow(lambda _: list(unsent)) | send_all).retry(delay=0)(None)
    paid, shipped, shipped_again = requests
    assert shipped == shipped_again
    assert paid[1] != shipped[1]


def test_a_run_has_one_key_however_often_it_asks():
    keys = []

    @flow(retries=1)
    def send_all(events):
        keys.extend(flows.idempotency_key() for _ in events)
        if len(keys) == len(events):
            raise ConnectionError

    send_all(["paid", "shipped"])
    assert keys == [keys[0]] * 4


def test_items_that_cannot_be_told_apart_are_refused():
    with pytest.raises(ConfigError, match="pass an id"):
        flows.map(take).retry()([object(), object()])


def test_a_function_that_nothing_retries_gets_a_new_key_for_each_request():
    assert len(flow(lambda count: {flows.idempotency_key() for _ in range(count)})(3)) == 3


async def test_a_task_that_outlives_its_function_gets_new_keys():
    async def take_two():
        return {flows.idempotency_key(), flows.idempotency_key()}

    async def start_task(_):
        return [asyncio.create_task(take_two())]

    (task,) = await flows.retry(start_task)(None)
    assert len(await task) == 2
