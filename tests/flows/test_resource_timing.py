"""What happens between the opening of a flow's resources and the end of its work."""

import asyncio
import threading

import pytest

from holon_actors import Engine, flow, needs, resource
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
