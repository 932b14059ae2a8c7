"""`flows.shield` without a store."""

import asyncio

import pytest

from holon_actors import flows


@pytest.mark.parametrize("error", [None, KeyError("its own")])
async def test_a_cancellation_is_raised_when_the_flow_has_finished_unless_that_fails(error):
    has_started, may_finish, done = asyncio.Event(), asyncio.Event(), []

    async def refund(order, *, cents):
        has_started.set()
        await may_finish.wait()
        done.append((order, cents))
        if error is not None:
            raise error

    task = asyncio.create_task(flows.shield(refund)("a", cents=5))
    await has_started.wait()
    for _ in range(3):
        task.cancel()
        await asyncio.sleep(0)
    may_finish.set()
    with pytest.raises(asyncio.CancelledError if error is None else KeyError):
        await task
    assert done == [("a", 5)]


async def test_it_returns_the_result_and_a_timeout_inside_still_applies():
    assert await (flows.shield(abs) | str)(-3) == "3"
    with pytest.raises(flows.FlowTimeout):
        await flows.shield(flows.timeout(flows.sleep("1h"), 0.001))(None)
