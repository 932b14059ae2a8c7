"""What happens between the opening of a flow's resources and the end of its work."""

import asyncio
import threading

import pytest

from holon_actors import Engine, flow, needs, resource
from holon_actors.util.flow_warnings import warn_once
from tests.support.waiting import until


@pytest.mark.parametrize("scope", ["call", "engine"])
async def test_a_function_that_is_cancelled_while_its_resource_opens_does_not_start(scope):
    events, opening, go_on = [], threading.Event(), threading.Event()

    @resource(scope=scope)
    def connection():
        opening.set()
        go_on.wait()
        yield

    @flow
    def pay(order, *, connection=needs(connection)):
        events.append(order)

    async with Engine() as engine:
        execution = engine.submit(pay, 1)
        await asyncio.to_thread(opening.wait)
        execution.cancel()
        await until(execution.done)
        go_on.set()
        await until(lambda: not engine.stats().leases)
    assert not events


async def test_a_direct_call_goes_on_if_its_caller_is_cancelled_while_its_resource_opens():
    released, opening, go_on = [], threading.Event(), threading.Event()

    @resource(scope="call")
    def connection():
        opening.set()
        go_on.wait()
        yield

    @flow
    def release(order, *, connection=needs(connection)):
        released.append(order)

    async with Engine() as engine:
        execution = engine.submit(flow(lambda order: [release(order)]), 1)
        await asyncio.to_thread(opening.wait)
        execution.cancel()
        await until(execution.done)
        go_on.set()
        await until(lambda: not engine.stats().leases)
    assert released == [1]


@pytest.mark.parametrize("scope", ["call", "engine"])
def test_a_generator_that_outlives_the_resource_of_its_call_is_logged(caplog, scope):
    warn_once.cache_clear()

    @resource(scope=scope)
    def transaction():
        yield []

    @flow
    def save_lazily(rows, *, saved=needs(transaction)):
        return (saved.append(row) for row in rows)

    save_lazily([1])
    assert "save_lazily returns a generator" in caplog.text
