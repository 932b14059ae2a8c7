"""`routing="first-free"`: a pool whose workers share one queue."""

import asyncio
import signal

import psutil
import pytest

from holon_actors import (
    ActorStopped,
    Backoff,
    Bounded,
    DeadLetter,
    MailboxFull,
    OneForOne,
    Priority,
)
from holon_actors.actors import metrics
from tests.actors.kernel.couriers import Clerk, Courier, SignalledClerk
from tests.actors.kernel.scene import LONG_S, in_places, start_ask
from tests.actors.kernel.test_concurrent_methods import deliver
from tests.actors.kit import Echo, Heard, Scripted, iterations
from tests.actors.test_tracing import Sender, tracing
from tests.support.waiting import until

anywhere = in_places("loop", "thread", "process", "remote loop", "remote process")


def spawn_pool(scene, size, cls=Clerk, **options):
    return scene.system.spawn_pool(cls, scene.probe, size=size, routing="first-free", **options)


@anywhere
async def test_no_message_waits_for_a_worker_that_is_slow_stopping_or_backing_off(place, scene):
    backoff = OneForOne(backoff=Backoff(LONG_S, max=LONG_S))
    pool = spawn_pool(scene, 4, dispatcher=place, supervision=backoff)
    slow = deliver(pool, "slow")
    error, *replies = await deliver(pool, "bug", "last", *"abcdefghij")
    assert (type(error), replies) == (ZeroDivisionError, ["last", *"abcdefghij"])
    scene.open("slow")
    assert await slow == ["slow"]


@pytest.mark.system
async def test_an_ask_goes_to_another_worker_if_a_process_has_stopped_and_exited_unnoticed(scene):
    pool = spawn_pool(scene, 1, SignalledClerk, dispatcher="process")
    pool.tell(SignalledClerk.stop_on_signal())
    process = psutil.Process(await pool.ask(SignalledClerk.get_pid(), 30))
    await iterations()
    process.send_signal(signal.SIGUSR1)
    process.wait(30)  # The blocked loop learns of the stop and the exit at once.
    asking = deliver(pool, "a")
    pool.resize(2)
    assert await asking == ["a"]


async def test_the_worker_that_has_been_free_longest_gets_the_next_message(scene):
    pool = spawn_pool(scene, 3)
    asks = {parcel: deliver(pool, parcel) for parcel in ("slow a", "slow b", "slow c")}
    order = ["slow b", "slow c", "slow a"]
    for parcel in order:
        scene.open(parcel)
        await asks[parcel]
    for parcel in order:
        assert await pool.ask(Clerk.list_begun()) == [parcel]


@pytest.mark.parametrize("verb", ["stash", "defer_reply"])
async def test_a_message_that_is_put_off_does_not_keep_its_worker_busy(system, verb):
    def handle(me, message, sender):
        return getattr(me, verb)() if message == "later" else message

    pool = system.spawn_pool(Scripted, handle, size=1, routing="first-free")
    later = start_ask(pool, "later")
    assert await pool.ask("now") == "now"
    assert later.cancel()


async def test_a_removed_worker_finishes_its_concurrent_calls(scene):
    pool = spawn_pool(scene, 2, Courier)
    for _ in range(4):
        pool.tell(Courier.deliver("slow"))
    await scene.reached("slow", 4)
    removal = pool.resize(1)
    for _ in range(3):
        await scene.skip(LONG_S)
    assert scene.notes == []
    scene.open("slow")
    await removal


async def test_the_mailbox_bounds_the_whole_pool_and_a_new_worker_takes_from_it(scene):
    pool = spawn_pool(scene, 1, mailbox=Bounded(2))
    pool.tell(Clerk.deliver("slow"))
    await scene.reached("slow")
    asks = deliver(pool, "a", "b", "c")
    sending = asyncio.create_task(pool.send(Clerk.deliver("d")))
    await iterations()
    assert not sending.done()
    assert [row.mailbox_depth for row in scene.system.snapshot() if row.path == pool.path] == [2]
    assert metrics.read_system(scene.system).value(metrics.UNREAD, "Clerk") == 2
    pool.resize(2)
    assert list(map(type, await asks)) == [str, str, MailboxFull]
    await scene.noted("ended d")


async def test_a_burst_fills_the_free_workers_before_a_bounded_queue_rejects_it(scene):
    pool = spawn_pool(scene, 3, mailbox=Bounded(1))
    assert list(map(type, await deliver(pool, *"abcde"))) == [str] * 4 + [MailboxFull]


async def test_priorities_hold_for_the_whole_pool(scene):
    pool = spawn_pool(scene, 2, mailbox=Priority(lambda message: message.parcel))
    await deliver(pool, *"dbca")
    assert await scene.take_notes() == [f"ended {parcel}" for parcel in "abcd"]


@in_places("loop", "thread", "process")
async def test_a_drain_handles_the_queue_although_a_worker_stops(place, scene):
    pool = spawn_pool(scene, 2, dispatcher=place)
    asks = deliver(pool, "last", *"abcd")
    pool.stop(drain=True)
    with pytest.raises(ActorStopped):
        await pool.send(Clerk.deliver("late"))
    assert await asks == ["last", *"abcd"]
    assert await pool.wait_stopped() == "stopped"


async def test_a_stop_gives_up_the_queue(scene):
    dead_letters = Heard(scene.system, DeadLetter)
    pool = spawn_pool(scene, 1)
    asks = deliver(pool, "slow", "asked")
    pool.tell(Clerk.deliver("told"))
    await scene.reached("slow")
    pool.stop()
    scene.open("slow")
    await pool.wait_stopped()
    assert list(map(type, await asks)) == [str, ActorStopped]
    assert [letter.message.parcel for letter in dead_letters] == ["told"]


@in_places("loop", "thread")
async def test_a_message_keeps_the_trace_of_its_sender(place, system):
    with tracing(system) as spans:
        pool = system.spawn_pool(Echo, size=1, routing="first-free", dispatcher=place)
        system.spawn(Sender, pool).tell([1, 2])
        await until(lambda: len(spans) == 3)
    assert len({span.trace_id for span in spans}) == 1
