"""`cluster.host` and `cluster.ref`: their arguments, their references, and the life of one key."""

import asyncio
import enum
import math
import pickle
import subprocess
import sys
import time
from contextvars import ContextVar
from datetime import timedelta

import pytest

from holon_actors import (
    Actor,
    ActorNotFound,
    ActorRef,
    ActorStopped,
    ActorSystem,
    AskDeadlock,
    AskTimeout,
    Bounded,
    ClusterUnreachable,
    CodecError,
    ConfigError,
    DeadLetter,
    LinkSettings,
    MailboxFull,
    OneForAll,
    blocking,
    handler,
)
from holon_actors.testing import Simulation
from tests.actors.kit import PATIENT
from tests.actors.remote.test_reply_future import on_uvloop, with_eager_tasks


class Room(Actor):
    def __init__(self, key, journal=None):
        if key == "no constructor":
            raise KeyError(key)
        self.key = key
        self.journal = [] if journal is None else journal
        self.lines = []

    def started(self):
        self.journal.append(f"open {self.key}")
        if self.key == "no start":
            raise KeyError(self.key)

    def stopped(self):
        self.journal.append(f"close {self.key}")

    @handler
    def say(self, line: object) -> list:
        self.lines.append(line)
        return list(self.lines)

    @handler
    def describe(self) -> tuple[str, str, ActorRef]:
        return self.key, self.system.name, self.ref

    @handler
    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    @handler
    async def close(self) -> None:
        self.schedule(0.1, Room.say("timer"))
        await asyncio.sleep(1)
        self.stop()

    @handler
    def keep(self) -> None:
        self.stash()

    @handler
    def fail(self) -> None:
        raise KeyError

    @handler
    async def ask_myself(self) -> None:
        await self.ask(self.system.cluster.ref(Room, self.key), Room.say("echo"))

    @handler(concurrent=5, cancellable=True)
    async def poll(self) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            self.journal.append("poll ended")

    @handler
    def count(self, end: int):
        yield from range(end)


@pytest.fixture(params=["host", "gateway"])
def run(request):
    """Run `scenario(sim, cluster, journal)` on the node that hosts the rooms, or on another one."""

    def run(scenario, **options):
        async def main(sim):
            journal = []
            await sim.node("gateway").cluster.join(str(sim.node("host").bind))
            sim.node("host").cluster.host(Room, journal, **options)
            await scenario(sim, sim.node(request.param).cluster, journal)

        Simulation(seed=1).run(main)

    return run


def collect_dead_letters(*systems):
    letters = []
    for system in systems:
        system.events.subscribe(DeadLetter, letters.append)
    return letters


def test_a_key_gets_tells_sends_asks_and_streams_in_order(run):
    async def scenario(sim, cluster, journal):
        room = cluster.ref(Room, "lobby")
        room.tell(Room.say(1))
        await room.send(Room.say(2))
        cluster.ref("Room", "lobby").tell(Room.say(3))
        assert await room.ask(Room.say(4)) == [1, 2, 3, 4]
        assert [number async for number in room.stream(Room.count(100))] == list(range(100))
        assert await cluster.ref(Room, "hall").ask(Room.say(5)) == [5]

    run(scenario)


def test_an_idle_actor_stops_and_a_busy_one_stays(run):
    async def scenario(sim, cluster, journal):
        cluster.ref(Room, "idle").tell(Room.say("once"))
        cluster.ref(Room, "busy").tell(Room.sleep(100))
        await asyncio.sleep(29)
        assert sorted(journal) == ["open busy", "open idle"]
        await asyncio.sleep(5)
        assert journal[2:] == ["close idle"]
        assert await cluster.ref(Room, "idle").ask(Room.say("anew")) == ["anew"]

    run(scenario, idle_timeout=timedelta(seconds=30))


def test_beyond_max_active_the_longest_idle_stop_with_one_warning(run, keyed_log):
    async def scenario(sim, cluster, journal):
        cluster.ref(Room, "busy").tell(Room.sleep(100))
        for key in "abacd":
            await cluster.ref(Room, key).ask(Room.say(key))
            await asyncio.sleep(0.1)
        assert [line for line in journal if line.startswith("close")] == ["close b", "close a"]

    run(scenario, max_active=3, idle_timeout=math.inf)
    assert keyed_log.text.count("max_active=3") == 1


def test_the_next_actor_gets_unread_messages_but_no_timers_and_no_stash(run):
    async def scenario(sim, cluster, journal):
        letters = collect_dead_letters(sim.node("host"))
        room = cluster.ref(Room, "lobby")
        for message in (Room.say("old"), Room.keep(), Room.close(), Room.say("unread")):
            room.tell(message)
        assert await room.ask(Room.say("next")) == ["unread", "next"]
        assert journal == ["open lobby", "close lobby", "open lobby"]
        assert Room.keep() in [letter.message for letter in letters]

    run(scenario)


def test_an_actor_that_stops_on_its_own_first_message_is_not_started_again():
    class Missing(Actor):
        def __init__(self, key, starts):
            starts.append(key)
            self.ref.tell("load")

        def receive(self, message, sender):
            self.stop()

    async def main(sim):
        starts = []
        cluster = sim.node("host").cluster
        cluster.host(Missing, starts)
        with pytest.raises(ActorStopped):
            await cluster.ref(Missing, "ada").ask("hello")
        assert starts == ["ada"]

    Simulation(seed=1).run(main)


def test_sends_that_wait_for_a_full_mailbox_reach_the_next_actor(run):
    async def scenario(sim, cluster, journal):
        room = cluster.ref(Room, "lobby")
        await room.send(Room.close())
        await asyncio.gather(*(room.send(Room.say(number)) for number in range(6)))
        await asyncio.sleep(1)
        assert sorted(await room.ask(Room.say(6))) == list(range(7))

    run(scenario, mailbox=Bounded(2))


def test_a_key_that_fails_or_cannot_start_harms_no_other(run):
    async def scenario(sim, cluster, journal):
        await cluster.ref(Room, "calm").ask(Room.say(1))
        for _ in range(10):
            with pytest.raises(KeyError):
                await cluster.ref(Room, "failing").ask(Room.fail())
        for _ in range(2):
            with pytest.raises(KeyError):
                await cluster.ref(Room, "no constructor").ask(Room.say(1))
            with pytest.raises(ActorStopped):
                await cluster.ref(Room, "no start").ask(Room.say(1))
        assert await cluster.ref(Room, "failing").ask(Room.say(1)) == [1]
        assert await cluster.ref(Room, "calm").ask(Room.say(2)) == [1, 2]

    run(scenario)


def test_keyed_actors_do_not_restart_with_the_other_top_level_actors():
    async def main(sim):
        system = sim.node("host", supervision=OneForAll())
        system.cluster.host(Room)
        room = system.cluster.ref(Room, "lobby")
        await room.ask(Room.say(1))
        system.spawn(Room, "plain").tell(Room.fail())
        await asyncio.sleep(1)
        assert await room.ask(Room.say(2)) == [1, 2]

    Simulation(seed=1).run(main)


def test_a_timeout_names_the_message_and_the_key(run):
    async def scenario(sim, cluster, journal):
        room = cluster.ref(Room, "lobby")
        for _ in range(2):  # The first ask waits for the actor's start, and the second does not.
            with pytest.raises(AskTimeout, match=r"Room\.sleep") as raised:
                await room.ask(Room.sleep(2), timeout="1s")
            assert raised.value.address == room.address

    run(scenario)


def test_a_handler_that_asks_its_own_key_gets_an_error_at_once(run):
    async def scenario(sim, cluster, journal):
        await cluster.ref(Room, "lobby").ask(Room.say(1))
        with pytest.raises(AskDeadlock):
            await cluster.ref(Room, "lobby").ask(Room.ask_myself())

    run(scenario)


def test_a_cancellable_call_ends_when_its_caller_leaves(run):
    async def scenario(sim, cluster, journal):
        for count in (1, 2):  # The first ask waits for a route, and the second does not.
            poll = asyncio.create_task(cluster.ref(Room, "lobby").ask(Room.poll(), math.inf))
            await asyncio.sleep(2)
            poll.cancel()
            await asyncio.sleep(0.1)
            assert journal.count("poll ended") == count

    run(scenario)


def test_a_message_that_cannot_be_sent_fails_alone():
    async def main(sim):
        gateway = sim.node("gateway")
        letters = collect_dead_letters(gateway)
        await sim.node("host").cluster.join("sim://gateway")
        sim.node("host").cluster.host(Room)
        room = gateway.cluster.ref(Room, "lobby")
        for _ in range(2):  # The first messages wait for a route, and the others do not.
            room.tell(Room.say(object()))
            with pytest.raises(CodecError):
                await room.ask(Room.say(object()))
        assert [(letter.recipient, letter.reason) for letter in letters] == [(room, "codec")] * 2
        assert await room.ask(Room.say(1)) == [1]

    Simulation(seed=1).run(main)


@pytest.mark.parametrize(
    ("links", "line"),
    [(LinkSettings(buffer_messages=3), ""), (LinkSettings(buffer_bytes=2500), "x" * 1000)],
    ids=["messages", "bytes"],
)
def test_messages_without_a_host_wait_up_to_the_limits_of_a_link(links, line):
    async def main(sim):
        system = sim.node("gateway", links=links)
        letters = collect_dead_letters(system)
        room = system.cluster.ref(Room, "lobby")
        for _ in range(4):
            room.tell(Room.say(line))
        with pytest.raises(MailboxFull, match="keyed/Room/lobby"):
            await room.ask(Room.say(line))
        assert [(letter.message, letter.recipient) for letter in letters] == [
            (Room.say(line), room)
        ]
        sending = asyncio.create_task(room.send(Room.say("sent")))
        await asyncio.sleep(3)
        assert not sending.done()
        system.cluster.host(Room)
        await sending
        assert await room.ask(Room.say("last")) == [line] * 3 + ["sent", "last"]

    Simulation(seed=1).run(main)


def test_a_name_without_a_host_says_so_in_timeouts_in_one_warning_and_at_the_end(keyed_log):
    async def main(sim):
        system = sim.node("gateway")
        letters = collect_dead_letters(system)
        room = system.cluster.ref("Romo", "lobby")
        await asyncio.sleep(30)
        assert not keyed_log.records  # A reference alone is no reason to warn.
        room.tell(Room.say(1))
        with pytest.raises(AskTimeout, match=r"no member has called cluster\.host for 'Romo'"):
            await room.ask(Room.say(2), timeout=60)
        started = sim.time()
        await system.shutdown()
        assert sim.time() - started < 1
        assert [letter.message for letter in letters] == [Room.say(1)]

    Simulation(seed=1).run(main)
    waiting, lost = keyed_log.messages
    assert "keys of Romo have no host" in waiting
    assert lost.endswith("may need cluster.join; messages lost: 1")


def test_a_node_whose_join_has_failed_serves_no_key_of_its_own():
    async def main(sim):
        cluster = sim.node("host").cluster
        cluster.host(Room)
        with pytest.raises(ClusterUnreachable):
            await cluster.join("sim://seed")
        with pytest.raises(AskTimeout, match="not a member"):
            await cluster.ref(Room, "lobby").ask(Room.say(1), timeout=30)
        await cluster.join(str(sim.node("seed").bind))
        assert await cluster.ref(Room, "lobby").ask(Room.say(2)) == [2]

    Simulation(seed=1).run(main)


def test_a_join_that_names_no_other_node_or_is_invalid_costs_no_state():
    async def main(sim):
        cluster = sim.node("host").cluster
        cluster.host(Room)
        room = cluster.ref(Room, "lobby")
        await room.ask(Room.say(1))
        await cluster.join("sim://host")
        with pytest.raises(ConfigError):
            await cluster.join([])
        assert await room.ask(Room.say(2)) == [1, 2]

    Simulation(seed=1).run(main)


class Keyless(Actor):
    pass


OtherRoom = type("Room", (Actor,), {"__module__": "hotel", "__init__": lambda self, key: None})

MISTAKES = {
    "no actor": (lambda cluster: cluster.host(dict), TypeError, "derived from Actor"),
    "no key": (lambda cluster: cluster.host(Keyless), TypeError, "key first"),
    "unknown argument": (lambda cluster: cluster.host(Room, size=1), TypeError, "size"),
    "dispatcher": (lambda cluster: cluster.host(Room, dispatcher="thread"), ConfigError, "to_thr"),
    "supervision": (lambda cluster: cluster.host(Room, supervision=None), ConfigError, "raises="),
    "idle_timeout": (lambda cluster: cluster.host(Room, idle_timeout=0), ConfigError, "math.inf"),
    "max_active": (lambda cluster: cluster.host(Room, max_active=1.5), ConfigError, "max_active"),
    "mailbox": (lambda cluster: cluster.host(Room, mailbox=10), ConfigError, "Bounded"),
    "name": (lambda cluster: cluster.host(Room, name="a/b"), ConfigError, "1 to 200"),
    "hosted twice": (lambda cluster: cluster.host(OtherRoom), ConfigError, "own name="),
    "namesake": (lambda cluster: cluster.ref(OtherRoom, "a"), ConfigError, r"hotel\.Room"),
    "number as key": (lambda cluster: cluster.ref("Room", 7), ConfigError, r"str\(key\)"),
    "empty key": (lambda cluster: cluster.ref(Room, ""), ConfigError, "1 to 512"),
    "long key": (lambda cluster: cluster.ref(Room, "x" * 513), ConfigError, "1 to 512"),
    "surrogate": (lambda cluster: cluster.ref(Room, "\udce9"), ConfigError, "Unicode"),
    "stop": (lambda cluster: cluster.ref(Room, "a").stop(), ConfigError, r"self\.stop"),
}


@pytest.mark.parametrize("mistake", MISTAKES)
async def test_a_mistake_raises_at_the_call(mistake):
    call, error, saying = MISTAKES[mistake]
    async with ActorSystem(**PATIENT) as system:
        system.cluster.host(Room)
        with pytest.raises(error, match=saying):
            call(system.cluster)


def test_nobody_but_its_system_stops_the_parent():
    async def main(sim):
        host = sim.node("host")
        host.cluster.host(Room)
        parent = host.lookup("/user/keyed:Room")
        with pytest.raises(ConfigError, match="only with its system"):
            parent.stop()
        remote_parent = sim.node("other").ref(parent.address)
        remote_parent.stop()
        remote_parent.kill()
        await asyncio.sleep(1)
        assert await host.cluster.ref(Room, "lobby").ask(Room.say(1)) == [1]

    Simulation(seed=1).run(main)


class Name(enum.StrEnum):
    LOBBY = "lobby"


ADDRESSES = {
    "lobby": "lobby",
    Name.LOBBY: "lobby",
    "ada@example.com:a+b_c-d": "ada@example.com:a+b_c-d",
    "a/b c=é~$#%": "a=2Fb=20c=3D=C3=A9=7E=24=23=25",
    "..": "..",
    "x" * 300: "x" * 255 + "/" + "x" * 45,
}


@pytest.mark.parametrize("key", [*ADDRESSES, "\n<b>" * 128], ids=lambda key: repr(key[:12]))
async def test_a_key_stays_text_in_its_address_and_reaches_one_actor(key):
    async with ActorSystem("chat", **PATIENT) as system:
        system.cluster.host(Room)
        room = system.cluster.ref(Room, key)
        if key in ADDRESSES:
            assert str(room.address) == f"holon://cluster/keyed/Room/{ADDRESSES[key]}"
        copies = (room, system.ref(str(room.address)), pickle.loads(pickle.dumps(room)))
        assert len(set(copies)) == 1
        ((received_key, _, actor),) = {await copy.ask(Room.describe()) for copy in copies}
        assert (type(received_key), received_key) == (str, key)
        assert actor.path.startswith(room.path.replace("/keyed/", "/user/keyed:")[:200])


@pytest.mark.parametrize("path", ["Room", "Room/a/b", "Room/=FF", "Room/=2", "Ro:om/a"])
async def test_an_address_below_keyed_that_names_no_key_has_no_actor(path):
    async with ActorSystem(**PATIENT) as system:
        system.cluster.host(Room)
        with pytest.raises(ActorNotFound):
            await system.ref(f"holon://cluster/keyed/{path}").ask(Room.say(1))


def test_the_reference_to_a_key_can_be_sent_and_outlives_its_actor(run):
    async def scenario(sim, cluster, journal):
        room = cluster.ref(Room, "lobby")
        (received,) = await cluster.ref(Room, "hall").ask(Room.say(room))
        assert received == room
        _, _, actor = await received.ask(Room.describe())
        actor.stop()
        await actor.wait_stopped()
        assert room.is_alive
        assert await received.ask(Room.say(1)) == [1]

    run(scenario)


async def test_a_lone_system_serves_at_once_and_handles_its_mailboxes_at_the_end():
    journal = []
    async with ActorSystem(links=LinkSettings(buffer_messages=2)) as system:
        letters = collect_dead_letters(system)
        system.cluster.host(Room, journal)
        for key in "abcde":
            system.cluster.ref(Room, key).tell(Room.say(key))
        report = await system.shutdown(30)
    assert not letters
    assert len(journal) == 10
    assert "/user/keyed:Room/a" in report.stopped


async def test_the_warning_of_a_slow_handler_advises_no_dispatcher(caplog):
    class Slow(Actor):
        def __init__(self, key):
            pass

        def receive(self, message, sender):
            time.sleep(0.002)

    async with ActorSystem(ask_timeout=30, slow_handler=0.001) as system:
        system.cluster.host(Slow)
        await system.cluster.ref(Slow, "ada").ask("work")
    assert "/user/keyed:Slow/ada" in caplog.text
    assert "asyncio.to_thread" in caplog.text
    assert "dispatcher" not in caplog.text


@pytest.mark.system
@pytest.mark.parametrize("make_loop", [on_uvloop, with_eager_tasks])
def test_keys_move_on_other_kinds_of_event_loops(make_loop):
    async def main():
        journal = []
        old, new = (
            ActorSystem(name, bind="tcp://127.0.0.1:0", **PATIENT) for name in ("old", "new")
        )
        async with old, new:
            old.cluster.host(Room, journal)
            await new.cluster.join(f"tcp://{old.endpoint}", timeout=30)
            rooms = [new.cluster.ref(Room, str(number)) for number in range(8)]
            await asyncio.gather(*(room.ask(Room.say(1)) for room in rooms))
            new.cluster.host(Room, journal)
            await old.shutdown(30)
            places = await asyncio.gather(*(room.ask(Room.describe()) for room in rooms))
            assert {host for _, host, _ in places} == {"new"}

    with asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(main())


def test_the_blocking_api_has_both_calls():
    with blocking.ActorSystem(ask_timeout=30) as system:
        system.cluster.host(Room, journal=[], name="Chat", idle_timeout="5m")
        system.cluster.ref("Chat", "lobby").tell(Room.say(1))
        assert system.cluster.ref("Chat", "lobby").ask(Room.say(2)) == [1, 2]


class Clerk(Actor):
    @handler
    def say(self, room: ActorRef | None) -> list:
        return self.ask_blocking(room or self.system.cluster.ref(Room, "a/b"), Room.say(1), 30)

    @handler(raises=ConfigError)
    def host(self) -> None:
        self.system.cluster.host(Room, name="Other")


@pytest.mark.system
async def test_thread_and_process_actors_reach_keys_and_a_process_cannot_host():
    async with ActorSystem(**PATIENT) as system:
        system.cluster.host(Room)
        room = system.cluster.ref(Room, "a/b")
        for dispatcher in ("thread", "process"):
            clerk = system.spawn(Clerk, dispatcher=dispatcher)
            await clerk.ask(Clerk.say(None))
            await clerk.ask(Clerk.say(room))
        assert await room.ask(Room.say(1)) == [1] * 5
        with pytest.raises(ConfigError, match="main process"):
            await clerk.ask(Clerk.host())


_WITHOUT_KEYS = """
import asyncio, sys
from holon_actors import ActorSystem

async def main():
    async with ActorSystem("a", bind="inproc://a") as a, ActorSystem("b", bind="inproc://b") as b:
        await b.cluster.join("inproc://a", timeout=30)
        await b.cluster.leave()
    print([name for name in sys.modules if "keyed." in name or name.endswith("actors.keyed")])

asyncio.run(main())
"""


@pytest.mark.system
def test_a_cluster_without_keyed_actors_never_imports_them():
    command = [sys.executable, "-c", _WITHOUT_KEYS]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout == "[]\n"


@pytest.mark.parametrize("is_in_thread", [False, True])
async def test_a_constructor_has_the_variables_of_the_call_of_host_and_not_of_a_sender(
    is_in_thread,
):
    tenant = ContextVar("tenant")

    class Desk(Actor):
        def __init__(self, key):
            self.tenant = tenant.get()

        @handler
        def name_tenant(self) -> str:
            return self.tenant

    async with ActorSystem("office") as system:
        tenant.set("of the host")
        if is_in_thread:
            await asyncio.to_thread(system.cluster.host, Desk)
        else:
            system.cluster.host(Desk)
        tenant.set("of the sender")
        for key in ("first", "second"):
            desk = system.cluster.ref(Desk, key)
            assert await desk.ask(Desk.name_tenant(), timeout=30) == "of the host"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("caller", "count"), [("host", "4 unread"), ("web", "0 not yet delivered")]
)
def test_a_timeout_calls_only_the_messages_in_a_mailbox_unread(caller, count):
    class Stuck(Actor):
        def __init__(self, key):
            pass

        async def receive(self, message, sender):
            await asyncio.sleep(message)
            return self.ref

    async def main(sim):
        await sim.node("host").cluster.join("sim://host")
        sim.node("host").cluster.host(Stuck)
        await sim.node("web").cluster.join("sim://host", voter=False)
        key_ref = sim.node(caller).cluster.ref(Stuck, "one")
        actor_ref = await key_ref.ask(0)
        for ref in (key_ref, actor_ref):
            for seconds in (10, 0, 0, 0):
                ref.tell(seconds)
            with pytest.raises(AskTimeout, match=f", {count}\\)"):
                await ref.ask(0)
            await asyncio.sleep(10)

    Simulation(seed=1).run(main)
