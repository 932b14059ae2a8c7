"""By default, a shutdown first lets the actors handle their tells."""

import asyncio
import logging

import pytest

from holon_actors import Actor, ActorSystem, Bounded, Priority, blocking, handler
from tests.actors.kit import virtual


class Journal(Actor):
    def __init__(self, lines, delay_s=0.001):
        self.lines = lines
        self.delay_s = delay_s

    async def receive(self, line, sender):
        await asyncio.sleep(self.delay_s)
        self.lines.append(line)

    def stopped(self):
        self.lines.append("stopped")


class KeyedRelay(Actor):
    def __init__(self, key, target):
        self.target = target

    async def receive(self, line, sender):
        await asyncio.sleep(0.001)
        self.target.tell(line)


class Relay(KeyedRelay):
    def __init__(self, target):
        self.target = target


class ConcurrentRelay(Actor):
    def __init__(self, target):
        self.target = target

    @handler(concurrent=8)
    async def pass_on(self, line: int) -> None:
        await asyncio.sleep(0.01)
        self.target.tell(line)


class ThreadRelay(Relay):
    def receive(self, line, sender):
        self.target.tell(line)


class Foreman(Actor):
    def __init__(self, target):
        self.child = self.spawn(Relay, target)

    def receive(self, line, sender):
        self.child.tell(line)


def tell_concurrently(system, journal):
    relay = system.spawn(ConcurrentRelay, journal)
    return lambda line: relay.tell(ConcurrentRelay.pass_on(line))


def tell_key(system, journal):
    system.cluster.host(KeyedRelay, journal)
    return system.cluster.ref(KeyedRelay, "ada").tell


def tell_pool(routing):
    return lambda system, journal: system.spawn_pool(Relay, journal, size=3, routing=routing).tell


WAYS = {
    "direct": lambda system, journal: journal.tell,
    "relay": lambda system, journal: system.spawn(Relay, journal).tell,
    "priority": lambda system, journal: system.spawn(Relay, journal, mailbox=Priority(abs)).tell,
    "child": lambda system, journal: system.spawn(Foreman, journal).tell,
    "concurrent": tell_concurrently,
    "key": tell_key,
    "pool": lambda system, journal: system.spawn_pool(Relay, journal, size=3).tell,
    "round robin": tell_pool("round-robin"),
}


def list_warnings(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


@pytest.mark.parametrize("way", WAYS)
@virtual
async def test_the_end_of_the_block_handles_all_tells_and_those_that_they_cause(way, caplog):
    lines = []
    async with ActorSystem("app") as system:
        tell = WAYS[way](system, system.spawn(Journal, lines))
        for number in range(100):
            tell(number)
    assert sorted(lines[:-1]) == list(range(100))
    assert not list_warnings(caplog)


@pytest.mark.system
@pytest.mark.parametrize("drain", [None, True])
@pytest.mark.parametrize(("cls", "dispatcher"), [(ThreadRelay, "thread"), (Foreman, "process")])
def test_threads_and_the_children_of_a_process_handle_their_tells(cls, dispatcher, drain):
    lines = []
    with blocking.ActorSystem("app") as system:
        relay = system.spawn(cls, system.spawn(Journal, lines).ref, dispatcher=dispatcher)
        for number in range(100):
            relay.tell(number)
        system.shutdown(120, drain=drain)
    assert lines == [*range(100), "stopped"]


@pytest.mark.parametrize(
    ("error", "waits"),
    [
        (ValueError, True),
        (SystemExit, True),
        (KeyboardInterrupt, False),
        (asyncio.CancelledError, False),
    ],
)
@virtual
async def test_only_ctrl_c_and_a_cancellation_skip_the_wait(error, waits, caplog):
    lines = []

    async def fail():
        async with ActorSystem("app") as system:
            journal = system.spawn(Journal, lines)
            for number in range(100):
                journal.tell(number)
            raise error

    with pytest.raises(error):
        await fail()
    assert (len(lines) == 101) == waits
    assert lines[-1] == "stopped"
    assert not list_warnings(caplog)


def test_ctrl_c_in_a_blocking_block_skips_the_wait():
    lines = []

    def interrupt():
        with blocking.ActorSystem("app") as system:
            journal = system.spawn(Journal, lines)
            for number in range(900):
                journal.tell(number)
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        interrupt()
    assert len(lines) < 900


async def start_backlog(lines):
    system = ActorSystem("app")
    journal = system.spawn(Journal, lines, 0.99)
    for number in range(100):
        journal.tell(number)
    return system


@virtual
async def test_the_wait_takes_half_of_the_timeout_and_one_warning_counts_the_rest(caplog):
    lines = []
    system = await start_backlog(lines)
    await system.shutdown(20)
    assert lines == [*range(11), "stopped"]
    (warning,) = list_warnings(caplog)
    assert all(part in warning for part in ("messages lost: 89", "timeout=", "drain=False"))


@pytest.mark.parametrize("how", ["cancel", "drain=False"])
@virtual
async def test_the_wait_can_be_ended_and_the_last_hooks_still_run(how, caplog):
    lines = []
    system = await start_backlog(lines)
    shutdown = asyncio.create_task(system.shutdown(1000))
    await asyncio.sleep(2.5)
    if how == "cancel":
        shutdown.cancel()
    else:
        await system.shutdown(drain=False)
    await asyncio.wait([shutdown])
    assert lines == [0, 1, 2, "stopped"]
    assert not list_warnings(caplog)


@virtual
async def test_a_second_call_follows_the_timeout_of_the_first():
    lines = []
    system = await start_backlog(lines)
    await asyncio.gather(system.shutdown(1000), system.shutdown(1))
    assert len(lines) == 101


class Player(Actor):
    async def receive(self, ball, sender):
        await asyncio.sleep(0.01)
        self.tell(sender, ball)


class Feeder(Actor):
    def __init__(self, target):
        self.target = target
        self.schedule(0, "tick", every=0.005)

    def receive(self, tick, sender):
        self.target.tell(tick)


def start_rally(system):
    system.spawn(Player).tell("ball", sender=system.spawn(Player))


def start_monologue(system):
    player = system.spawn(Player)
    player.tell("ball", sender=player)


def start_feed(system):
    system.spawn(Feeder, system.spawn(Journal, [], 0.01, mailbox=Bounded(1, "drop-old")))


@pytest.mark.parametrize(
    ("start", "limit_s"), [(start_rally, 1), (start_feed, 1), (start_monologue, 0.02)]
)
@virtual
async def test_actors_that_never_fall_idle_do_not_use_up_the_wait(start, limit_s):
    async with ActorSystem("app") as system:
        start(system)
        await asyncio.sleep(1)
        left_at = system.clock()
    assert system.clock() - left_at < limit_s


@pytest.mark.parametrize(("verb", "warning_count"), [("stop", 1), ("kill", 0)])
@virtual
async def test_a_stop_warns_once_of_the_tells_that_it_drops(verb, warning_count, caplog):
    async with ActorSystem("app") as system:
        journal = system.spawn(Journal, [])
        for number in range(50):
            journal.tell(number)
        getattr(journal, verb)()
        await journal.wait_stopped()
    assert ["messages lost: 50" in text for text in list_warnings(caplog)] == [True] * warning_count


@virtual
async def test_a_tell_without_a_handler_or_with_a_wrong_path_warns_but_a_late_one_does_not(caplog):
    async with ActorSystem("app") as system:
        relay = system.spawn(ConcurrentRelay, None, name="relay")
        relay.tell("no handler")
        system.ref("holon://app/user/relai").tell("wrong path")
        relay.stop(drain=True)
        await relay.wait_stopped()
        relay.tell("late")
        system.ref(relay.address).tell("late")
    reasons = sorted(text.rpartition(" ")[2] for text in list_warnings(caplog))
    assert reasons == ["(not-found)", "(unhandled)"]


class Poller(Actor):
    def __init__(self, journal):
        self.journal = journal

    async def receive(self, feed, sender):
        await asyncio.sleep(0.05)
        self.journal.tell(feed)
        self.ref.tell(feed)


@pytest.mark.parametrize("mailbox", [None, Bounded(10), Priority(bool)])
@virtual
async def test_what_a_handler_tells_its_own_reference_is_not_waited_for(mailbox, caplog):
    lines = []
    async with ActorSystem("app") as system:
        poller = system.spawn(Poller, system.spawn(Journal, lines), mailbox=mailbox)
        poller.tell("news")
        poller.tell("sports")
    assert lines[:2] == ["news", "sports"]
    assert len(lines) <= 4
    assert not list_warnings(caplog)


class SyncPoller(Actor):
    def receive(self, feed, sender):
        self.ref.tell(feed)


@pytest.mark.system
@pytest.mark.parametrize("dispatcher", ["loop", "thread", "process"])
def test_an_actor_that_polls_ends_without_a_warning_wherever_it_runs(dispatcher, caplog):
    with blocking.ActorSystem("app") as system:
        system.spawn(SyncPoller, dispatcher=dispatcher).ask("news", 120)
    assert not list_warnings(caplog)


@virtual
async def test_what_a_callback_of_an_actor_tells_it_is_waited_for():
    class Listener(Journal):
        async def receive(self, line, sender):
            if line == "listen":
                asyncio.get_running_loop().call_soon(self.ref.tell, "notice")
                asyncio.get_running_loop().call_soon(self.ref.tell, "notice")
            await super().receive(line, sender)

    lines = []
    async with ActorSystem("app") as system:
        system.spawn(Listener, lines).tell("listen")
    assert lines == ["listen", "notice", "notice", "stopped"]
