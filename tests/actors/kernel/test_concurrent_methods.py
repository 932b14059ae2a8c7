"""`@handler(concurrent=)`: calls that run beside the actor's other messages."""

import asyncio
from collections import Counter

import pytest

from holon_actors import (
    Actor,
    ActorFailed,
    ActorStopped,
    ActorSystem,
    BlockingHandler,
    Child,
    ConfigError,
    Directive,
    NotInHandler,
    OneForAll,
    OneForOne,
    ProcessDied,
    Remote,
    Supervisor,
    handler,
)
from holon_actors.actors import metrics
from holon_actors.testing import Simulation
from tests.actors.kernel.couriers import Courier
from tests.actors.kernel.scene import LONG_S, MovableClock, in_places, start_ask
from tests.actors.kit import Boom, Heard, Scripted
from tests.actors.test_tracing import tracing
from tests.support.waiting import until

anywhere = in_places("loop", "process", "remote loop", "remote process")
on_this_node = in_places("loop", "process")


def deliver(courier, *parcels):
    """Send the asks now, and return a future for their replies or errors."""
    asks = [start_ask(courier, Courier.deliver(parcel)) for parcel in parcels]
    return asyncio.gather(*asks, return_exceptions=True)


@anywhere
async def test_calls_start_in_order_up_to_the_limit_and_answer_their_own_callers(place, scene):
    courier = scene.spawn("courier", place, Courier)
    first = deliver(courier, "slow a", "slow b")
    assert await courier.ask(Courier.list_begun()) == ["slow a", "slow b"]
    later = deliver(courier, "unknown", "d")
    scene.open("slow b")
    error, reply = await later
    assert (type(error), reply) == (KeyError, "d")
    assert await scene.take_notes() == ["ended slow b", "ended unknown", "ended d"]
    scene.open("slow a")
    assert await first == ["slow a", "slow b"]


@anywhere
async def test_a_bug_cancels_the_other_calls_and_spares_one_that_waits(place, scene):
    failures = Heard(scene.system, ActorFailed)
    courier = scene.spawn("courier", place, Courier)
    asks = deliver(courier, "slow a", "slow bug", "waiting")
    await scene.reached("slow bug")
    scene.open("slow bug")
    assert list(map(type, await asks)) == [ActorStopped, ZeroDivisionError, str]
    assert await scene.take_notes() == [
        "ended slow bug",
        "ended slow a",
        "last hook",
        "ended waiting",
    ]
    assert [failure.message for failure in failures] == [Courier.deliver("slow bug")]


@anywhere
async def test_a_supervisor_that_resumes_decides_about_each_failed_call(place, scene):
    failures = Heard(scene.system, ActorFailed)
    resume = OneForOne(decide=lambda error: Directive.RESUME)
    pool = scene.system.spawn_pool(
        Courier, scene.probe, size=1, dispatcher=place, supervision=resume
    )
    asks = deliver(pool, "slow bug", "slow bug", "c")
    await scene.reached("slow bug", 2)
    scene.open("slow bug")
    await asks
    assert await pool.ask(Courier.list_begun()) == ["slow bug", "slow bug", "c"]
    assert [failure.directive for failure in await failures.wait(2)] == [Directive.RESUME] * 2


@anywhere
async def test_a_stop_waits_for_the_calls_even_if_one_fails(place, scene):
    failures = Heard(scene.system, ActorFailed)
    courier = scene.spawn("courier", place, Courier)
    asks = deliver(courier, "slow bug", "slow b")
    await courier.ask(Courier.list_begun())
    courier.stop()
    await scene.skip(0)
    scene.open("slow bug")
    await scene.noted("ended slow bug")
    scene.open("slow b")
    assert list(map(type, await asks)) == [ZeroDivisionError, str]
    assert await courier.wait_stopped() == "stopped"
    assert await scene.take_notes() == ["ended slow bug", "ended slow b", "last hook"]
    assert [failure.directive for failure in failures] == [Directive.STOP]


@on_this_node
async def test_the_last_hook_runs_after_a_call_has_used_up_the_time_of_a_stop(place, scene):
    courier = scene.spawn("courier", place, Courier)
    asks = deliver(courier, "slow")
    await courier.ask(Courier.list_begun())
    courier.stop()
    await scene.skip(0)
    await scene.skip(LONG_S)
    assert await courier.wait_stopped() == "killed"
    assert list(map(type, await asks)) == [ActorStopped]
    assert await scene.take_notes() == ["ended slow", "last hook"]


@on_this_node
async def test_the_time_of_a_draining_stop_starts_after_the_calls(place, scene):
    courier = scene.spawn("courier", place, Courier)
    asks = deliver(courier, "slow")
    await courier.ask(Courier.list_begun())
    courier.stop(drain=True)
    for _ in range(2):
        await scene.skip(LONG_S)
    scene.open("slow")
    assert await asks == ["slow"]
    assert await courier.wait_stopped() == "stopped"


@anywhere
async def test_a_kill_ends_the_running_and_the_waiting_calls(place, scene):
    courier = scene.spawn("courier", place, Courier)
    asks = deliver(courier, "slow", "slow", "waiting")
    await scene.reached("slow", 2)
    courier.kill()
    assert list(map(type, await asks)) == [ActorStopped] * 3
    assert await courier.wait_stopped() == "killed"


@in_places("process")
async def test_the_death_of_the_process_fails_all_its_calls(place, scene):
    courier = scene.spawn("courier", place, Courier)
    assert list(map(type, await deliver(courier, "slow", "crash"))) == [ProcessDied] * 2
    assert await courier.ask(Courier.list_begun()) == []


@on_this_node
async def test_traces_and_metrics_cover_the_whole_call(place, scene):
    system = scene.system
    with tracing(system) as spans:
        courier = scene.spawn("courier", place, Courier)
        metrics.read_system(system)
        asks = deliver(courier, "slow")
        await courier.ask(Courier.list_begun())
        assert metrics.read_system(system).value(metrics.CALLS, "Courier") == 1
        assert "Clerk.deliver" not in str(spans)
        scene.open("slow")
        await asks
        await until(lambda: "Clerk.deliver" in str(spans))
    assert sum(metrics.read_system(system).value(metrics.HANDLERS, "Courier").counts) == 2


@on_this_node
async def test_the_messages_of_a_call_stay_in_its_own_trace(place, scene):
    courier = scene.spawn("courier", place, Courier)
    await courier.ask(Courier.list_begun())
    with tracing(scene.system) as spans:
        asks = [start_ask(courier, Courier.report_after("gate")) for _ in range(3)]
        await scene.reached("gate", times=3)
        scene.open("gate")
        await asyncio.gather(*asks)
        await until(lambda: len(spans) >= 12)
    assert sorted(Counter(span.trace_id for span in spans).values()) == [4, 4, 4]


@pytest.mark.parametrize(
    ("dispatcher", "count"), [("loop", 2), ("loop", 20), (Remote("sim://host"), 2)]
)
def test_a_snapshot_shows_the_oldest_call(dispatcher, count):
    async def scenario(sim):
        app = sim.node("app")
        sim.node("host")
        silent = app.spawn(Scripted, lambda me, *_: me.defer_reply())
        courier = app.spawn(Courier, silent, dispatcher=dispatcher)
        for _ in range(count):
            courier.tell(Courier.deliver("slow"))
            await asyncio.sleep(10 / count)
        (row,) = [row for row in app.snapshot() if row.path == courier.path]
        assert (row.current_message, round(row.current_age)) == ("Clerk.deliver", 10)
        courier.kill()

    Simulation().run(scenario)


async def test_a_call_that_blocks_the_loop_is_named(monkeypatch):
    clock = MovableClock(asyncio.get_running_loop())

    class Hasher(Actor):
        @handler(concurrent=2)
        async def digest(self):
            await asyncio.sleep(0)
            clock.skipped_s += 100

    async with ActorSystem(slow_handler=60, ask_timeout=30) as system:
        monkeypatch.setattr(system._dispatcher, "clock", clock)
        blocking = Heard(system, BlockingHandler)
        await system.spawn(Hasher).ask(Hasher.digest())
    assert [event.message_type for event in blocking] == ["Hasher.digest"]


def test_a_restart_for_a_sibling_cancels_only_the_call_that_waits_for_that_sibling():
    async def fail_soon(me, message, sender):
        await asyncio.sleep(1)
        raise Boom

    class Api(Actor):
        @handler(concurrent=2)
        async def serve(self, needs_database: bool) -> str:
            if needs_database:
                await self.ask(self.system.lookup("/user/app/database"), "query", 100)
            return await asyncio.sleep(2, "served")

    async def scenario(sim):
        app = sim.node("app")
        children = [Child(Scripted, fail_soon, name="database"), Child(Api, name="api")]
        app.spawn(Supervisor, children, OneForAll(), name="app")
        await asyncio.sleep(1)
        app.lookup("/user/app/database").tell("fail")
        asks = [app.lookup("/user/app/api").ask(Api.serve(needs), 3) for needs in (True, False)]
        return await asyncio.gather(*asks, return_exceptions=True)

    assert list(map(type, Simulation().run(scenario))) == [ActorStopped, str]


@pytest.mark.parametrize("verb", ["reply", "defer_reply", "stash", "unhandled"])
async def test_a_call_has_no_current_message(scene, verb):
    arguments = ["value"] if verb in ("reply", "unhandled") else []
    with pytest.raises(NotInHandler):
        await scene.spawn("courier", "loop", Courier).ask(Courier.misuse(verb, arguments))


async def do_nothing(self): ...


@pytest.mark.parametrize("limit", [0, -1, True, 2.0, "2"])
def test_the_limit_must_be_a_positive_integer(limit):
    with pytest.raises(ConfigError, match="integer of at least 1"):
        handler(concurrent=limit)(do_nothing)


def test_the_method_must_be_async_and_receive_must_not():
    with pytest.raises(ConfigError, match="must be async"):
        type("Hasty", (Courier,), {"deliver": lambda self, parcel: parcel})
    with pytest.raises(ConfigError, match="must be sync"):
        type("Wrapping", (Courier,), {"receive": do_nothing})


@pytest.mark.parametrize("dispatcher", ["thread", Remote("tcp://127.0.0.1:1", dispatcher="thread")])
async def test_a_thread_cannot_run_concurrent_methods(scene, dispatcher):
    with pytest.raises(ConfigError, match=r"Courier\.deliver has concurrent="):
        scene.spawn("courier", dispatcher, Courier)
