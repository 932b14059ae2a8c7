"""A task waits for a `Wakeup` as it would for a future, again and again."""

import asyncio
from contextvars import ContextVar

import anyio
import pytest

from holon_actors.util.loops.wakeups import Wakeup

NAME = ContextVar("NAME")


async def test_one_callback_resumes_each_task_in_order_and_in_its_own_context():
    loop = asyncio.get_running_loop()
    wakeups = {name: Wakeup(loop) for name in "abc"}
    seen = []

    async def wait_twice(name):
        NAME.set(name)
        for _ in range(2):
            await wakeups[name]
            seen.append(NAME.get() + asyncio.current_task().get_name())

    async with asyncio.TaskGroup() as tasks:
        for name in wakeups:
            tasks.create_task(wait_twice(name), name=name, eager_start=True)
        for count in (1, 2):
            Wakeup.wake_all(loop, wakeups.values())
            await asyncio.sleep(0)
            assert seen == ["aa", "bb", "cc"] * count


async def wait_for(wakeup):
    await wakeup


async def test_a_wake_up_before_the_wait_ends_only_one_wait():
    wakeup = Wakeup(asyncio.get_running_loop())
    wakeup.wake()
    await wakeup
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await wakeup


@pytest.mark.parametrize("is_woken_first", [False, True])
async def test_a_cancellation_reaches_only_its_task_and_keeps_its_message(is_woken_first):
    loop = asyncio.get_running_loop()
    wakeups = [Wakeup(loop), Wakeup(loop)]
    cancelled, other = [asyncio.create_task(wait_for(each), eager_start=True) for each in wakeups]
    if is_woken_first:
        Wakeup.wake_all(loop, wakeups)
    cancelled.cancel("closed")

    with pytest.raises(asyncio.CancelledError, match="closed"):
        await cancelled
    assert other.done() == is_woken_first
    wakeups[1].wake()
    await other


def test_a_task_that_exits_leaves_no_other_task_waiting():
    async def exit_after(wakeup):
        await wakeup
        raise SystemExit

    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        wakeups = [Wakeup(loop), Wakeup(loop)]
        exiting = loop.create_task(exit_after(wakeups[0]))
        other = loop.create_task(wait_for(wakeups[1]))
        loop.call_soon(Wakeup.wake_all, loop, wakeups)

        with pytest.raises(SystemExit):
            loop.run_forever()
        loop.run_until_complete(other)
        assert isinstance(exiting.exception(), SystemExit)


async def test_anyio_sees_that_the_task_is_blocked():
    wakeup = Wakeup(asyncio.get_running_loop())
    task = asyncio.create_task(wait_for(wakeup))
    await anyio.wait_all_tasks_blocked()
    assert not task.done()
    wakeup.wake()
    await anyio.wait_all_tasks_blocked()
    assert task.done()
