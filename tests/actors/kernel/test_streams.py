"""`ActorRef.stream`: the items of a `@handler` method that yields."""

import asyncio
import math
from contextlib import aclosing

import pytest
from holon_transports import CodecError

from holon_actors import (
    Actor,
    ActorStopped,
    ActorSystem,
    AskDeadlock,
    AskTimeout,
    Bounded,
    Child,
    ConfigError,
    DeadLetter,
    Entity,
    MailboxFull,
    MessageUnhandled,
    NodeUnreachable,
    NotInHandler,
    OneForAll,
    Remote,
    Supervisor,
    blocking,
    handler,
    remotable,
)
from holon_actors.testing import Simulation
from tests.actors.kernel.narrators import Broadcaster, Listener, Narrator, Page
from tests.actors.kernel.scene import in_places, start_ask
from tests.actors.kit import PATIENT, Boom, Collector, Heard, virtual
from tests.actors.test_tracing import tracing
from tests.support.waiting import until

anywhere = in_places("loop", "thread", "process", "remote loop", "remote process")
with_calls = in_places("loop", "process", "remote loop")


def pages(count):
    return [Page([number]) for number in range(count)]


async def read(stream):
    return [item async for item in stream]


async def read_until_error(stream):
    """Return the items of a stream that must fail, and the class of its error."""
    items = []
    try:
        async for item in stream:
            items.append(item)  # noqa: PERF401  # The items before the error must stay.
    except Exception as error:  # noqa: BLE001
        return items, type(error)
    pytest.fail(f"the stream has ended well, with {items}")


def list_readers(system):
    return [actor.path for actor in system.snapshot() if "holon-stream" in actor.path]


# --- items ---


@anywhere
async def test_items_arrive_in_order_as_they_were_at_their_yield(place, scene):
    narrator = scene.spawn("narrator", place, Narrator)
    for length in (0, 1, 32, 65, 200):
        assert await read(narrator.stream(Narrator.recite(length))) == pages(length)
    await until(lambda: not list_readers(scene.system))
    statistics = scene.system.statistics()
    assert (statistics.dead_letters, statistics.late_answers) == (0, 0)


@anywhere
async def test_a_generator_runs_at_most_64_items_ahead_and_is_closed_by_a_break(place, scene):
    narrator = scene.spawn("narrator", place, Narrator)
    async with aclosing(narrator.stream(Narrator.recite())) as stream:
        await anext(stream)
        counting = start_ask(narrator, Narrator.get_count())
        await scene.skip(1)
        assert not counting.done()
    assert await counting <= 64
    await scene.noted("ended recite")


@in_places("loop", "thread")
async def test_large_items_run_ahead_by_their_bytes(place, scene):
    narrator = scene.spawn("narrator", place, Narrator)
    async with aclosing(narrator.stream(Narrator.fill(8 * 2**20))) as stream:
        await anext(stream)
        await scene.skip(1)
    assert await narrator.ask(Narrator.get_count()) <= 4


@in_places("loop", "process")
async def test_an_actor_reads_streams_without_children_even_in_its_last_hook(place, scene):
    narrator = scene.spawn("narrator", "loop", Narrator)
    listener = scene.spawn("listener", place, Listener)
    heard = await listener.ask(Listener.listen(narrator))
    assert [(page, len(children)) for page, children in heard] == [(page, 0) for page in pages(2)]
    listener.stop()
    await scene.noted("heard 3 pages")


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
def test_a_blocking_reference_yields_the_items_and_closes_the_generator(dispatcher):
    with blocking.ActorSystem("script", **PATIENT) as system:
        notes = []
        narrator = system.spawn(Narrator, system.spawn(Collector, notes), dispatcher=dispatcher)
        assert list(narrator.stream(Narrator.recite(100))) == pages(100)
        assert next(narrator.stream(Narrator.recite())) == Page([0])
        assert narrator.ask(Narrator.get_count()) <= 164
        unfinished = narrator.stream(Narrator.recite(100))
    assert notes.count("ended recite") == 2
    with pytest.raises(ActorStopped):
        next(unfinished)


async def test_a_caller_on_another_event_loop_gets_the_items(scene):
    stream = scene.spawn("narrator", "loop", Narrator).stream(Narrator.recite(100))
    assert await asyncio.to_thread(asyncio.run, read(stream)) == pages(100)


@pytest.mark.parametrize("routing", ["round-robin", "least-loaded", "first-free"])
def test_a_client_that_only_dials_reads_from_a_pool_of_remote_children(routing):
    async def main(sim):
        app = sim.node("app")
        await sim.node("host").cluster.join("sim://app")
        probe = app.spawn(Collector, [])
        pool = app.spawn_pool(Narrator, probe, size=2, routing=routing, dispatcher=Remote())
        pool = sim.node("client").ref(pool.address)
        sim.network.cut("client", "host")
        streams = [read(pool.stream(Narrator.recite(70 + extra))) for extra in range(5)]
        assert await asyncio.gather(*streams) == [pages(70 + extra) for extra in range(5)]
        await asyncio.sleep(1)
        assert list_readers(app) == []

    Simulation().run(main)


async def test_the_items_of_a_traced_stream_are_no_spans(scene):
    narrator = scene.spawn("narrator", "loop", Narrator)
    with tracing(scene.system) as spans:
        await read(narrator.stream(Narrator.recite(100)))
    assert 1 <= len(spans) < 10


# --- a caller that leaves ---


@anywhere
async def test_a_waiting_generator_is_cancelled_when_its_caller_is(place, scene):
    narrator = scene.spawn("narrator", place, Narrator)
    reading = asyncio.create_task(read(narrator.stream(Narrator.improvise("muse"))))
    await scene.reached("muse")
    await scene.skip(0)
    reading.cancel()
    await scene.noted("ended muse")
    assert await narrator.ask(Narrator.get_count()) == 0
    assert scene.system.statistics().failures == 0


@virtual
async def test_after_a_break_a_generator_has_a_second_for_its_own_cleanup():
    saved = []

    class Saver(Actor):
        @handler
        async def save(self, seconds: float):
            yield "saving"
            await asyncio.sleep(seconds)
            saved.append(seconds)

    async with ActorSystem("test") as system:
        saver = system.spawn(Saver)
        for seconds in (0.9, 1.1):
            async with aclosing(saver.stream(Saver.save(seconds))) as stream:
                await anext(stream)
        await asyncio.sleep(10)
    assert saved == [0.9]


async def test_a_generator_never_starts_for_a_caller_that_has_left(scene):
    narrator = scene.spawn("narrator", "loop", Narrator)
    earlier = narrator.stream(Narrator.improvise("muse"))
    await anext(earlier)
    with pytest.raises(AskTimeout, match=r"Narrator\.recite"):
        await read(narrator.stream(Narrator.recite(), timeout=0))
    scene.open("muse")
    assert await read(earlier) == ["twice"]
    assert await narrator.ask(Narrator.get_count()) == 0
    assert "began recite" not in await scene.take_notes()


@virtual
async def test_the_timeout_is_for_one_item_and_leaves_out_the_time_of_the_caller():
    class Clock(Actor):
        @handler
        async def tick(self):
            for seconds in (4, 4, 4, 100):
                await asyncio.sleep(seconds)
                yield seconds

    async with ActorSystem("test") as system:
        stream = system.spawn(Clock).stream(Clock.tick(), timeout="5s")
        assert [await anext(stream), await anext(stream)] == [4, 4]
        await asyncio.sleep(60)
        assert await read_until_error(stream) == ([4], AskTimeout)


@pytest.mark.parametrize("dispatcher", ["loop", Remote()])
def test_the_crash_of_its_callers_node_closes_a_generator(dispatcher):
    async def main(sim):
        notes = []
        app = sim.node("app")
        await sim.node("host").cluster.join("sim://app")
        narrator = app.spawn(Narrator, app.spawn(Collector, notes), dispatcher=dispatcher)
        stream = sim.node("client").ref(narrator.address).stream(Narrator.recite())
        await anext(stream)
        sim.crash("client")
        assert await narrator.ask(Narrator.get_count(), 60) == 64
        await asyncio.sleep(1)
        assert notes == ["began recite", "ended recite"]

    Simulation().run(main)


# --- errors and stops ---


@anywhere
async def test_an_error_follows_all_items_and_fails_the_actor_unless_it_is_declared(place, scene):
    narrator = scene.spawn("narrator", place, Narrator)
    outcome = await read_until_error(narrator.stream(Narrator.recite(70, "unknown")))
    assert outcome == (pages(70), KeyError)
    assert await narrator.ask(Narrator.get_count()) == 70
    outcome = await read_until_error(narrator.stream(Narrator.recite(70, "bug")))
    assert outcome == (pages(70), ZeroDivisionError)
    assert await narrator.ask(Narrator.get_count()) == 0


@in_places("process", "remote loop")
async def test_an_item_that_cannot_be_sent_ends_the_stream_but_fails_no_actor(place, scene):
    narrator = scene.spawn("narrator", place, Narrator)
    outcome = await read_until_error(narrator.stream(Narrator.recite(3, "lock")))
    assert outcome == (pages(3), CodecError)
    assert await narrator.ask(Narrator.get_count()) == 3


@anywhere
async def test_a_killed_stream_fails_although_its_generator_swallows_the_cancellation(place, scene):
    narrator = scene.spawn("narrator", place, Narrator)
    stream = narrator.stream(Narrator.improvise("muse"))
    await anext(stream)
    await scene.reached("muse")
    narrator.kill()
    assert await read_until_error(stream) == ([], ActorStopped)


@anywhere
async def test_a_stop_waits_for_the_stream_that_is_the_current_message(place, scene):
    narrator = scene.spawn("narrator", place, Narrator)
    stream = narrator.stream(Narrator.recite(200))
    first_page = await anext(stream)
    narrator.stop()
    assert [first_page, *await read(stream)] == pages(200)
    assert await narrator.wait_stopped() == "stopped"


@with_calls
async def test_a_stop_closes_concurrent_streams_and_a_drain_waits_for_them(place, scene):
    stopped = scene.spawn("stopped", place, Broadcaster)
    drained = scene.spawn("drained", place, Broadcaster)
    cut_off = [stopped.stream(Narrator.improvise("never")) for _ in range(3)]
    finished = drained.stream(Narrator.improvise("muse"))
    for stream in (*cut_off[:2], finished):
        await anext(stream)
    at_the_limit = asyncio.create_task(read_until_error(cut_off.pop()))
    await scene.skip(0)
    stopped.stop()
    drained.stop(drain=True)
    assert [await read_until_error(stream) for stream in cut_off] == [([], ActorStopped)] * 2
    assert (await at_the_limit)[1] is ActorStopped
    assert await stopped.wait_stopped() == "stopped"
    scene.open("muse")
    assert await read(finished) == ["twice"]
    assert await drained.wait_stopped() == "stopped"


@virtual
async def test_timeouts_and_task_groups_of_a_generator_concern_only_that_generator():
    async def fail():
        raise Boom

    class Fetcher(Actor):
        @handler(raises=TimeoutError)
        async def hurry(self):
            async with asyncio.timeout(1):
                while True:
                    yield "row"

        @handler
        async def recover(self):
            try:
                async with asyncio.TaskGroup() as group:
                    group.create_task(fail())
            except* Boom:
                yield "fallback"

    async with ActorSystem("test") as system:
        fetcher = system.spawn(Fetcher)
        stream = fetcher.stream(Fetcher.hurry())
        await anext(stream)
        await asyncio.sleep(2)
        assert await read_until_error(stream) == (["row"] * 63, TimeoutError)
        assert await read(fetcher.stream(Fetcher.recover())) == ["fallback"]
        assert fetcher.is_alive
        assert system.statistics().failures == 0


def test_a_restart_does_not_wait_for_a_handler_that_streams_from_the_failed_sibling():
    class Source(Actor):
        @handler
        def fail(self):
            raise Boom

        @handler
        def count(self):
            yield 1

    class Sink(Actor):
        async def receive(self, source, sender):
            source.tell(Source.fail())
            return await read(source.stream(Source.count(), math.inf))

    async def main(sim):
        app = sim.node("app")
        children = [Child(Source, name="source"), Child(Sink, name="sink")]
        app.spawn(Supervisor, children, strategy=OneForAll(), name="top")
        await asyncio.sleep(1)
        with pytest.raises(ActorStopped):
            await app.lookup("/user/top/sink").ask(app.lookup("/user/top/source"), 60)
        assert sim.time() < 2

    Simulation().run(main)


def test_a_lost_link_never_looks_like_the_end():
    async def main(sim):
        app = sim.node("app")
        narrator = app.spawn(Narrator, app.spawn(Collector, []))
        stream = sim.node("client").ref(narrator.address).stream(Narrator.recite(500), math.inf)
        first_page = await anext(stream)
        sim.network.cut("app", "client")
        later_pages, error = await read_until_error(stream)
        assert ([first_page, *later_pages], error) == (pages(len(later_pages) + 1), NodeUnreachable)

    Simulation().run(main)


async def test_a_full_mailbox_rejects_a_stream_as_it_rejects_an_ask(scene):
    narrator = scene.spawn("narrator", "loop", Narrator, mailbox=Bounded(1))
    async with aclosing(narrator.stream(Narrator.recite())) as stream:
        await anext(stream)
        narrator.tell(Narrator.get_count())
        assert await read_until_error(narrator.stream(Narrator.recite(1))) == ([], MailboxFull)


# --- mistakes and upgrades ---


@in_places("loop", "thread", "process")
async def test_an_ask_or_a_tell_does_not_run_a_generator_and_names_stream(place, scene, caplog):
    letters = Heard(scene.system, DeadLetter)
    narrator = scene.spawn("narrator", place, Narrator)
    with pytest.raises(MessageUnhandled, match=r"read it with stream\("):
        await narrator.ask(Narrator.recite(1))
    narrator.tell(Narrator.recite(2))
    assert [letter.message for letter in await letters.wait()] == [Narrator.recite(2)]
    await until(lambda: "read it with stream(" in caplog.text)
    assert await narrator.ask(Narrator.get_count()) == 0


@in_places("loop", "thread")
@pytest.mark.parametrize("verb", ["reply", "defer_reply", "stash", "unhandled"])
async def test_a_generator_cannot_take_over_its_message(place, scene, verb):
    narrator = scene.spawn("narrator", place, Narrator)
    misuse = Narrator.misuse(verb, ["early"] if verb in ("reply", "unhandled") else [])
    assert await read_until_error(narrator.stream(misuse)) == ([], NotInHandler)
    with pytest.raises(MessageUnhandled):  # The next handler may use those methods again.
        await narrator.ask("anything else")


async def test_a_list_is_read_item_by_item_and_any_other_reply_is_rejected(scene):
    narrator = scene.spawn("narrator", "loop", Narrator)
    assert await read(narrator.stream(Narrator.list_titles())) == ["Emma", "Ulysses"]
    with pytest.raises(TypeError, match="use ask, or let its @handler method yield"):
        await read(narrator.stream(Narrator.get_count()))


async def test_a_stream_cannot_be_broadcast_or_read_by_its_own_handler(scene):
    class Soloist(Narrator):
        @handler(raises=AskDeadlock)
        async def listen(self):
            await read(self.ref.stream(Narrator.recite(1)))

    pool = scene.system.spawn_pool(Narrator, scene.probe, size=2, routing="broadcast")
    with pytest.raises(ConfigError, match="cannot be broadcast"):
        await read(pool.stream(Narrator.recite(1)))
    with pytest.raises(AskDeadlock):
        await scene.spawn("soloist", "loop", Soloist).ask(Soloist.listen())


@pytest.mark.parametrize(
    ("base", "options", "problem"),
    [(Entity, {}, "an entity stores one reply"), (Actor, {"concurrent": 2}, "must be async")],
)
def test_a_generator_is_rejected_where_it_cannot_run(base, options, problem):
    with pytest.raises(ConfigError, match=problem):
        type("Mistaken", (base,), {"rows": handler(**options)(lambda self: (yield))})


async def test_overrides_own_receives_the_stash_and_cancellable_leave_a_stream_as_it_is(scene):
    @remotable
    class Understudy(Narrator):
        is_ready = False

        def recite(self, length=None, ending=""):
            return super().recite(length, ending)

        @handler(cancellable=True)
        def stream(self):
            yield from self.list_titles()

        async def receive(self, message, sender):
            if message == "ready":
                self.is_ready = True
                return self.unstash_all()
            return super().receive(message, sender) if self.is_ready else self.stash()

    understudy = scene.spawn("understudy", "loop", Understudy)
    reading = asyncio.create_task(read(understudy.stream(Narrator.recite(3))))
    await scene.skip(0)
    understudy.tell("ready")
    assert await reading == pages(3)
    assert await read(understudy.stream(Understudy.stream())) == ["Emma", "Ulysses"]


async def test_a_method_that_returns_a_generator_still_gives_it_to_an_ask(system):
    class Lazy(Actor):
        @handler
        def count(self):
            return (number for number in range(3))

    assert list(await system.spawn(Lazy).ask(Lazy.count())) == [0, 1, 2]
