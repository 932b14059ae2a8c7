"""An async body behaves as in a plain task, wherever Holon starts it without waiting for the loop.

Only the first wait of a body could differ, as asyncio takes all later steps. So each body here
arranges for something to happen in the iteration of the loop that follows its first wait.
"""

from __future__ import annotations

import asyncio
import random
import time
import weakref
from contextlib import asynccontextmanager, suppress

import anyio
import pytest

from holon_actors import Actor, ActorSystem, Engine, flow, handler
from holon_actors.serving import Call, Catalog, FlowServer

OUTCOMES = {}


def gives(outcome):
    def register(body):
        OUTCOMES[body] = outcome
        return body

    return register


def soon(callback, *args):
    asyncio.get_running_loop().call_soon(callback, *args)


def new_future():
    return asyncio.get_running_loop().create_future()


@asynccontextmanager
async def noting_cancellation(events):
    try:
        yield
    except asyncio.CancelledError as cancelled:
        asyncio.current_task().uncancel()
        events.append(("cancelled", *cancelled.args))


# --- the bodies ---


@gives(["loaded", "loaded"])
async def another_task_awaits_the_same_future():
    loading = new_future()

    async def read():
        soon(loading.set_result, "loaded")
        return await loading

    other = asyncio.create_task(read())
    return [await loading, await other]


@gives([True, ("cancelled", "hung up")])
async def a_cancellation_reaches_the_awaited_future_at_once():
    task = asyncio.current_task()
    item = new_future()
    events = []

    def hang_up():
        task.cancel("hung up")
        events.append(item.cancelled())

    soon(hang_up)
    async with noting_cancellation(events):
        await item
    return events


@gives([("cancelled",), "notified"])
async def a_cancelled_waiter_leaves_the_notification_to_the_next():
    task = asyncio.current_task()
    places = asyncio.Semaphore(0)
    events = []

    async def cancel_and_wait():
        task.cancel()
        places.release()
        await places.acquire()
        return "notified"

    other = asyncio.create_task(cancel_and_wait())
    async with noting_cancellation(events):
        await places.acquire()
    return [*events, await other]


@gives([("cancelled",)])
async def a_cancelled_gather_starts_no_child():
    events = []

    async def child():
        events.append("started")

    soon(asyncio.current_task().cancel)
    async with noting_cancellation(events):
        await asyncio.gather(child())
    return events


@gives(["first iteration", "resumed", "second iteration"])
async def a_sleep_of_no_time_takes_one_iteration():
    events = []

    def count():
        events.append("first iteration")
        soon(events.append, "second iteration")

    soon(count)
    await asyncio.sleep(0)
    events.append("resumed")
    await asyncio.sleep(0)
    return events


@gives(["first", "second"])
async def a_waiter_of_a_future_keeps_its_place():
    opened = new_future()
    events = []

    def wait_and_open():
        opened.add_done_callback(lambda _: events.append("second"))
        opened.set_result(None)

    soon(wait_and_open)
    await opened
    events.append("first")
    await asyncio.sleep(0)
    return events


@gives(("timed out", 0))
async def a_timeout_that_has_expired_raises():
    with suppress(TimeoutError):
        async with asyncio.timeout(0):
            return await new_future()
    return "timed out", asyncio.current_task().cancelling()


@gives(["child failed"])
async def a_task_group_interrupts_its_body():
    async def fail():
        raise ValueError("child failed")

    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())
            await new_future()
    except ExceptionGroup as errors:
        asyncio.current_task().uncancel()  # Before Python 3.13, a group may leave its request.
        return [str(error) for error in errors.exceptions]


@gives(True)
async def a_scope_of_anyio_catches_its_own_cancellation():
    with anyio.CancelScope() as scope:
        soon(scope.cancel)
        await new_future()
    return scope.cancelled_caught


@gives((True, True))
async def the_task_shows_its_stack_and_stays_the_same():
    task = asyncio.current_task()
    has_frame = []
    soon(lambda: has_frame.append(task.get_coro().cr_frame is not None))
    await asyncio.sleep(0)
    return has_frame[0], asyncio.current_task() is task


@gives(None)
async def the_first_awaited_result_is_freed():
    class Table:
        pass

    def load():
        loading = new_future()
        soon(loading.set_result, Table())
        return loading

    table = weakref.ref(await load())
    await asyncio.sleep(0)
    return table()


# --- the ways to run a body ---


class Runner(Actor):
    @handler
    async def run(self, body: object) -> object:
        return await body()

    @handler(concurrent=2)
    async def run_concurrently(self, body: object) -> object:
        return await body()


@asynccontextmanager
async def plain_task(body):
    yield lambda: asyncio.create_task(body())


@asynccontextmanager
async def asked_handler(body):
    async with ActorSystem("waits") as system:
        yield lambda: system.spawn(Runner).ask(Runner.run(body))


@asynccontextmanager
async def queued_handler(body):
    async with ActorSystem("waits") as system:
        yield lambda: asyncio.wrap_future(system.spawn(Runner).ask_future(Runner.run(body)))


@asynccontextmanager
async def concurrent_method(body):
    async with ActorSystem("waits") as system:
        runner = system.spawn(Runner)
        yield lambda: runner.ask(Runner.run_concurrently(body))


@asynccontextmanager
async def served_flow(body):
    outcomes = []

    @flow
    async def served(number: int) -> None:
        outcomes.append(await body())

    async def call():
        answer = await server.answer(Call(flow="served", input=1))
        assert answer.error is None
        return outcomes.pop()

    async with Engine() as engine:
        catalog = Catalog({"served": served})
        server = FlowServer(catalog, engine, clock=time.monotonic, rng=random.Random(0))
        yield call


WAYS = [plain_task, asked_handler, queued_handler, concurrent_method, served_flow]


@pytest.fixture(params=["asyncio", "uvloop"])
def run_on_loop(request):
    with asyncio.Runner(loop_factory=pytest.importorskip(request.param).new_event_loop) as runner:
        yield runner.run


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("body", OUTCOMES)
def test_a_body_has_the_outcome_that_it_has_in_a_plain_task(run_on_loop, body, way):
    async def run_twice():
        async with way(body) as run, asyncio.timeout(30):
            return [await run(), await run()]

    assert run_on_loop(run_twice()) == [OUTCOMES[body]] * 2


@pytest.mark.parametrize("way", WAYS)
def test_a_body_that_does_not_wait_has_a_task_of_its_own_which_ends(run_on_loop, way):
    tasks = []

    async def note_task():
        tasks.append(asyncio.current_task())

    async def run_several():
        async with way(note_task) as run:
            for _ in range(5):
                await run()
            _, pending = await asyncio.wait(tasks, timeout=30)
            return pending

    assert run_on_loop(run_several()) == set()
    assert len(set(tasks)) == 5
