"""Pools with `size=PerNode(n)`, in the simulation."""

from __future__ import annotations

import asyncio
import functools
import math
from collections import Counter
from typing import Any

import pytest
from holon_transports import CodecError

from holon_actors import (
    Actor,
    ActorFailed,
    ActorLimitReached,
    ActorStopped,
    ActorSystem,
    AskTimeout,
    Bounded,
    ConfigError,
    DeadLetter,
    Directive,
    MailboxFull,
    NodeUnreachable,
    OneForAll,
    OneForOne,
    PerNode,
    Priority,
    Remote,
    blocking,
    remotable,
)
from holon_actors.actors.admin import PauseActor, ReadMailbox, ResumeActor, StepActor
from holon_actors.actors.kernel.inspection import holding
from holon_actors.testing import Simulation, eventually
from tests.actors.test_tracing import Sender, tracing
from tests.support.soak import runs
from tests.support.waiting import until

SHARED = ["round-robin", "least-loaded", "random"]
BY_KEY = {"routing": "consistent-hash", "key": lambda number: number % 40}
ROUTINGS = [*({"routing": name} for name in SHARED), BY_KEY]
every_routing = pytest.mark.parametrize("routing", ROUTINGS, ids=lambda each: each["routing"])

HANDLED: list[tuple[Any, str, str]] = []  # the message, the host and the worker


@remotable
class Work(Actor):
    def __init__(self, seconds: float = 0.0) -> None:
        if self.system.name == "broken":
            raise OSError("no model here")
        self.seconds = seconds

    async def receive(self, message, sender):
        if message == "fail":
            raise ValueError(message)
        if message == "quit":
            self.stop()
        await asyncio.sleep(self.seconds)
        HANDLED.append((message, self.system.name, self.ref.path))
        return self.system.name


class Scene:
    """A system that spawns pools, and the hosts that join it."""

    def __init__(self, sim: Simulation) -> None:
        HANDLED.clear()
        self.sim, self.home = sim, sim.node("home")
        self.letters: list[DeadLetter] = []
        self.failures: list[ActorFailed] = []
        self.home.events.subscribe(DeadLetter, self.letters.append)
        self.home.events.subscribe(ActorFailed, self.failures.append)

    async def join(self, *names: str, **options: Any) -> None:
        for name in names:
            await self.sim.node(name, **options).cluster.join(self.home.bind)

    def spawn(self, seconds: float = 0.0, count: int = 2, **options: Any):
        options.setdefault("dispatcher", Remote())
        return self.home.spawn_pool(Work, seconds, size=PerNode(count), name="pool", **options)

    async def pool_on(self, hosts: str, seconds: float = 0.0, count: int = 2, **options: Any):
        await self.join(*hosts)
        pool = self.spawn(seconds, count, **options)
        await eventually(lambda: len(self.workers()) == count * len(hosts))
        await asyncio.sleep(0.5)
        return pool

    def actors(self) -> list[Any]:
        return [each for each in self.home.snapshot() if each.path.startswith("/user/")]

    def workers(self, host: str = "") -> list[Any]:
        found = [each for each in self.actors() if each.node and each.node.endswith(host)]
        return [self.home.ref(f"holon://home{each.path}") for each in found]

    async def accounts_for(self, messages) -> None:
        """Wait until each message was handled, only once, or is a dead letter."""
        dead = self.letters
        await eventually(
            lambda: {*handled(), *(each.message for each in dead)} >= set(messages), within=600
        )
        assert max(Counter(handled()).values()) == 1


def handled() -> list[Any]:
    return [message for message, _, _ in HANDLED]


def by_host() -> Counter[str]:
    return Counter(host for _, host, _ in HANDLED)


def tell_all(pool, messages) -> None:
    for message in messages:
        pool.tell(message)


def assert_keys_in_order() -> None:
    for key in range(40):
        numbers = [number for number in handled() if number % 40 == key]
        assert numbers == sorted(numbers)


def simulated(test):
    """Run an async test, whose first argument is a `Scene`, with several seeds."""

    @functools.wraps(test)
    def run(scene, **arguments):
        for seed in range(runs(20, quick=1)):
            Simulation(seed).run(lambda sim: test(Scene(sim), **arguments))

    return run


@pytest.fixture
def scene():
    """Stands for the argument that `simulated` supplies."""


# --- size ---


@pytest.mark.parametrize("count", [0, -1, 1.5, "2", None])
def test_the_count_is_a_positive_integer(count):
    with pytest.raises(ConfigError, match="at least 1"):
        PerNode(count)


@simulated
async def test_wrong_arguments_raise_in_spawn_and_leave_no_actor(scene):
    class Local(Actor): ...

    with pytest.raises(ConfigError, match=r"needs dispatcher=Remote"):
        scene.spawn(dispatcher="thread")
    with pytest.raises(ConfigError, match="@remotable"):
        scene.home.spawn_pool(Local, size=PerNode(1), dispatcher=Remote())
    with pytest.raises(CodecError):
        scene.spawn(object())
    with pytest.raises(TypeError, match="derived from Actor"):
        scene.home.spawn_pool(int, size=PerNode(1), dispatcher=Remote())
    assert scene.actors() == []


@simulated
async def test_resize_takes_the_kind_of_size_that_the_pool_has(scene):
    with pytest.raises(ConfigError, match=r"write PerNode\(3\)"):
        scene.spawn().resize(3)
    with pytest.raises(ConfigError, match="takes a number"):
        scene.home.spawn_pool(Work, size=2, dispatcher=Remote()).resize(PerNode(3))


@simulated
async def test_only_eligible_hosts_get_workers(scene):
    await scene.join("a", labels="gpu")
    await scene.join("b")
    pool = scene.spawn(count=3, dispatcher=Remote(requires="gpu"))
    assert {await pool.ask(n) for n in range(12)} == {"a"}
    assert pool.size == 3
    await scene.join("c", labels=["gpu", "ssd"])
    await eventually(lambda: pool.size == 6)
    assert Counter([await pool.ask(n) for n in range(12)]) == {"a": 6, "c": 6}


@simulated
async def test_named_nodes_need_no_cluster_and_may_start_later(scene):
    scene.sim.node("a")
    scene.sim.node("b")
    scene.sim.crash("b")
    pool = scene.spawn(dispatcher=Remote("sim://a", "sim://b"))
    assert (await pool.ask(1, timeout=60), pool.size) == ("a", 2)
    scene.sim.restart("b")
    await eventually(lambda: pool.size == 4, within=60)


@pytest.mark.slow
@every_routing
@simulated
async def test_resize_applies_to_each_host_and_loses_nothing(scene, routing):
    pool = await scene.pool_on("ab", 0.2, **routing)
    tell_all(pool, range(100))
    await pool.resize(PerNode(3))
    assert pool.size == 6
    tell_all(pool, range(100, 200))
    await pool.resize(PerNode(1))
    assert (pool.size, len(scene.workers("a")), len(scene.workers("b"))) == (2, 1, 1)
    await scene.join("c")
    await eventually(lambda: pool.size == 3)
    await scene.accounts_for(range(200))
    assert scene.letters == []


@simulated
async def test_a_removed_worker_returns_if_the_pool_grows_again(scene):
    pool = await scene.pool_on("a", 0.2)
    before = scene.workers()
    tell_all(pool, range(20))
    pool.resize(PerNode(1))
    await pool.resize(PerNode(2))
    await scene.accounts_for(range(20))
    assert (scene.workers(), pool.size) == (before, 2)


@simulated
async def test_a_host_that_is_lost_and_returns_never_has_twice_the_workers(scene):
    pool = await scene.pool_on("ab")
    scene.sim.always(lambda: pool.size <= 4)
    for _ in range(3):
        scene.sim.network.partition({"a"}, {"home", "b"})
        await eventually(lambda: pool.size == 2, within=60)
        scene.sim.network.heal()
        await eventually(lambda: len(scene.workers("a")) == 2, within=60)
    assert len(scene.actors()) == 5
    assert scene.failures == []


# --- joins ---


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("routing", SHARED)
@simulated
async def test_a_host_that_joins_takes_its_share_of_the_backlog(scene, routing):
    pool = await scene.pool_on("a", 1.0, routing=routing)
    tell_all(pool, range(300))
    await scene.join("b", "c")
    await scene.accounts_for(range(300))
    assert all(90 <= count <= 110 for count in by_host().values())
    assert max(abs(place - number) for place, number in enumerate(handled())) < 60
    assert scene.letters == []


@pytest.mark.slow
@simulated
async def test_by_key_a_join_moves_keys_to_the_new_host_only_and_no_backlog(scene):
    pool = await scene.pool_on("ab", 0.2, routing="consistent-hash", key=lambda n: n % 200)
    tell_all(pool, range(200))
    await scene.join("c")
    await eventually(lambda: pool.size == 6)
    tell_all(pool, range(200, 400))
    await scene.accounts_for(range(400))
    places = {number: (host, worker) for number, host, worker in HANDLED}
    assert all(places[key][0] != "c" for key in range(200))
    moved = [places[key + 200][0] for key in range(200) if places[key + 200] != places[key]]
    assert set(moved) == {"c"}
    assert 35 < len(moved) < 100


@pytest.mark.slow
@simulated
async def test_a_broadcast_reaches_the_workers_of_its_time(scene):
    await scene.join("a", "b")
    await asyncio.sleep(1)
    pool = scene.spawn(0.5, routing="broadcast")
    assert sorted(await pool.ask("first")) == ["a", "a", "b", "b"]
    tell_all(pool, range(20))
    await scene.join("c")
    await eventually(lambda: pool.size == 6)
    await pool.send("sent")
    assert sorted(await pool.ask("last", timeout=60)) == [*"aabbcc"]
    assert by_host() == {"a": 46, "b": 46, "c": 4}
    with pytest.raises(ValueError, match="fail"):
        await pool.ask("fail")


@pytest.mark.slow
@pytest.mark.parametrize("strategy", [OneForOne(), OneForOne(decide=lambda _: Directive.STOP)])
@simulated
async def test_a_host_that_cannot_start_workers_keeps_no_message(scene, strategy):
    pool = await scene.pool_on("a", 0.2, supervision=strategy)
    tell_all(pool, range(100))
    await scene.join("broken")
    await scene.accounts_for(range(100))
    assert (by_host(), scene.letters) == ({"a": 100}, [])
    assert {type(failed.error) for failed in scene.failures} == {OSError}


@pytest.mark.slow
@simulated
async def test_the_keys_of_a_worker_that_cannot_start_move_with_their_backlog(scene):
    await scene.join("a", "broken")
    await asyncio.sleep(5)
    pool = scene.spawn(**BY_KEY)
    for number in range(200):
        pool.tell(number)
        await asyncio.sleep(0.5 if number > 100 else 0)
    await scene.accounts_for(range(200))
    assert (by_host(), scene.letters) == ({"a": 200}, [])
    assert_keys_in_order()


@pytest.mark.slow
@simulated
async def test_a_broadcast_for_a_worker_that_cannot_start_does_not_hold_up_a_drain(scene):
    await scene.join("a", "broken")
    await asyncio.sleep(5)
    pool = scene.spawn(routing="broadcast")
    pool.tell(1)
    pool.stop(drain=True)
    await eventually(lambda: not pool.is_alive, within=120)
    await asyncio.sleep(1)
    assert by_host() == {"a": 2}
    assert [letter.message for letter in scene.letters] == [1, 1]


# --- losses ---


@pytest.mark.matrix
@pytest.mark.slow
@every_routing
@simulated
async def test_the_unread_messages_of_a_lost_host_go_to_the_others(scene, routing):
    pool = await scene.pool_on("abc", 0.2, supervision=OneForAll(max_restarts=0), **routing)
    tell_all(pool, range(400))
    await asyncio.sleep(1.1)
    scene.sim.crash("a")
    for number in range(400, 500):
        pool.tell(number)
        await asyncio.sleep(0.05)
    await scene.accounts_for(range(500))
    assert {letter.reason for letter in scene.letters} == {"node-lost"}
    assert (pool.size, scene.failures) == (4, [])
    assert len(scene.letters) <= 4
    if routing is BY_KEY:
        assert_keys_in_order()


@pytest.mark.slow
@every_routing
@simulated
async def test_a_host_that_shuts_down_loses_no_message(scene, routing):
    pool = await scene.pool_on("abc", 0.05, **routing)
    tell_all(pool, range(400))
    await asyncio.sleep(0.5)
    leaving = asyncio.create_task(scene.sim.node("a").shutdown())
    for number in range(400, 500):
        pool.tell(number)
        await asyncio.sleep(0.002)
    await leaving
    await scene.accounts_for(range(500))
    assert (pool.size, scene.letters, scene.failures) == (4, [], [])
    if routing is BY_KEY:
        assert_keys_in_order()


@pytest.mark.slow
@simulated
async def test_keys_stay_in_order_when_they_return_from_a_host_that_had_joined(scene):
    pool = await scene.pool_on("a", 1.0, count=1, **BY_KEY)
    tell_all(pool, range(80))
    await scene.join("b")
    await eventually(lambda: len(scene.workers("b")) == 1)
    scene.sim.crash("b")
    tell_all(pool, range(80, 160))
    await scene.accounts_for(range(160))
    assert handled() == sorted(handled())


@pytest.mark.slow
@simulated
async def test_only_the_asks_in_flight_on_a_lost_host_raise(scene):
    pool = await scene.pool_on("ab", 0.5)
    asks = asyncio.gather(*(pool.ask(n, timeout=600) for n in range(80)), return_exceptions=True)
    await asyncio.sleep(0.2)
    scene.sim.crash("a")
    outcomes = Counter(each if isinstance(each, str) else type(each) for each in await asks)
    assert outcomes == {"b": 76, NodeUnreachable: 4}


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["node-lost", "stopped"])
@simulated
async def test_messages_to_a_workers_own_reference_never_move(scene, reason):
    pool = await scene.pool_on("a", 5.0, count=1)
    (worker,) = scene.workers()
    tell_all(pool, range(10))
    tell_all(worker, [0, "own", ("a", "tuple"), None])  # the first is also a message of the pool
    asking = asyncio.create_task(worker.ask("asked", timeout=600))
    await scene.join("b")
    await eventually(lambda: pool.size == 2)
    if reason == "stopped":
        await scene.sim.node("a").shutdown()
    else:
        scene.sim.crash("a")
    with pytest.raises(ActorStopped if reason == "stopped" else NodeUnreachable):
        await asking
    await scene.accounts_for(range(10))
    assert set(handled()) <= set(range(10))
    assert [(each.message, each.reason, each.recipient) for each in scene.letters[-4:]] == [
        (message, reason, worker) for message in (0, "own", ("a", "tuple"), None)
    ]


@simulated
async def test_the_broadcasts_of_a_lost_host_become_dead_letters(scene):
    pool = await scene.pool_on("ab", 0.5, routing="broadcast")
    scene.sim.crash("a")
    tell_all(pool, range(10))
    with pytest.raises(NodeUnreachable):
        await pool.ask("asked", timeout=60)
    assert await pool.ask("last", timeout=60) == ["b", "b"]
    assert Counter(handled()) == dict.fromkeys([*range(10), "asked", "last"], 2)
    dead = Counter((letter.message, letter.reason) for letter in scene.letters)
    assert dead == {(number, "node-lost"): 2 for number in range(10)}


@simulated
async def test_a_busy_host_keeps_its_workers_and_their_messages(scene):
    pool = await scene.pool_on("ab", 0.2)
    scene.sim.busy("a", 8.0)
    tell_all(pool, range(40))
    await scene.accounts_for(range(40))
    assert (by_host(), scene.letters) == ({"a": 20, "b": 20}, [])


@simulated
async def test_a_failure_restarts_the_worker_on_its_host(scene):
    pool = await scene.pool_on("ab", count=1)
    tell_all(pool, ["fail", "fail", *range(20)])
    await scene.accounts_for(range(20))
    assert by_host() == {"a": 10, "b": 10}
    assert [failed.directive for failed in scene.failures] == [Directive.RESTART] * 2


@simulated
async def test_a_pool_that_restarts_keeps_its_messages_and_follows_the_hosts(scene):
    pool = await scene.pool_on("a", 0.2, count=1, supervision=OneForOne(max_restarts=0))
    tell_all(pool, ["fail", *range(60)])
    await eventually(lambda: pool in [failed.ref for failed in scene.failures])
    await scene.join("b")
    await scene.accounts_for(range(60))
    assert (pool.size, set(by_host()), scene.letters) == (2, {"a", "b"}, [])


@simulated
async def test_the_pool_ends_with_a_last_worker_that_stops_by_itself(scene):
    pool = await scene.pool_on("a")
    await pool.ask("quit")
    await asyncio.sleep(10)
    assert pool.size == 1
    await pool.ask("quit")
    await eventually(lambda: scene.actors() == [])


@pytest.mark.slow
@simulated
async def test_a_frozen_host_gets_new_workers_when_it_returns(scene):
    pool = await scene.pool_on("ab", 0.2)
    scene.sim.pause("a")
    tell_all(pool, range(100))
    await scene.accounts_for(range(100))
    assert (by_host(), pool.size) == ({"b": 96}, 2)
    scene.sim.resume("a")
    await eventually(lambda: len(scene.workers("a")) == 2, within=60)
    await scene.accounts_for(range(100))


@simulated
async def test_another_node_can_use_and_drain_the_pool(scene):
    pool = await scene.pool_on("ab", 0.2, routing="broadcast", mailbox=Bounded(2))
    from_afar = scene.sim.node("caller").ref(pool.address)
    assert sorted(await from_afar.ask("asked")) == [*"aabb"]
    for number in range(20):
        await from_afar.send(number)
    from_afar.stop(drain=True)
    await eventually(lambda: scene.actors() == [], within=60)
    assert (len(HANDLED), scene.letters) == (84, [])


@simulated
async def test_a_host_that_exceeds_the_limit_of_actors_is_reported(scene):
    pool = await scene.pool_on("a")
    scene.home.max_actors = 4
    await scene.join("b")
    await eventually(lambda: scene.failures)
    assert [type(failed.error) for failed in scene.failures] == [ActorLimitReached]
    assert (pool.size, {await pool.ask(n) for n in range(3)}) == (3, {"a", "b"})


# --- a number as size ---


@simulated
async def test_a_fixed_number_of_workers_is_spread_and_keeps_its_mailboxes(scene):
    await scene.join("a", "b")
    await asyncio.sleep(1)
    pool = scene.home.spawn_pool(Work, 0.2, size=2, dispatcher=Remote())
    await eventually(lambda: len(scene.workers()) == 2)
    await pool.resize(4)
    await eventually(lambda: len(scene.workers("a")) == len(scene.workers("b")) == 2)
    await asyncio.sleep(1)
    tell_all(pool, range(80))
    scene.sim.crash("a")
    await scene.accounts_for(range(80))
    assert (len(scene.workers("b")), len(scene.letters)) == (4, 4)
    assert len({(number % 4, worker) for number, _, worker in HANDLED}) == 4


# --- no host ---


@every_routing
@simulated
async def test_without_a_host_the_pool_waits_and_keeps_its_messages(scene, routing):
    pool = scene.spawn(0.2, **routing)
    tell_all(pool, range(50))
    with pytest.raises(AskTimeout, match="waiting for a host"):
        await pool.ask(50)
    (waiting,) = scene.actors()
    assert (pool.size, waiting.state, waiting.mailbox_depth) == (0, "waiting", 51)
    await scene.join("a")
    await eventually(handled)
    await scene.sim.node("a").shutdown()
    await asyncio.sleep(60)
    assert (pool.size, pool.is_alive) == (0, True)
    tell_all(pool, range(51, 100))
    await scene.join("b")
    await scene.accounts_for(range(100))
    assert (scene.letters, scene.failures) == ([], [])
    if routing is BY_KEY:
        assert_keys_in_order()


@pytest.mark.parametrize("verb", ["stop", "kill"])
@simulated
async def test_a_waiting_pool_ends_at_once(scene, verb):
    pool = scene.spawn(mailbox=Bounded(2))
    pool.tell("told")
    waiting = []
    for call in (pool.ask, pool.send):
        waiting.append(asyncio.create_task(call("waits")))
        await asyncio.sleep(1)
    getattr(pool, verb)()
    await eventually(lambda: scene.actors() == [], within=0.5)
    for task in waiting:
        with pytest.raises(ActorStopped):
            await task
    pool.tell("late")
    await scene.join("a")
    await asyncio.sleep(5)
    assert ([letter.message for letter in scene.letters], HANDLED) == (["told", "late"], [])


# --- mailboxes ---


@simulated
async def test_a_bounded_mailbox_limits_the_waiting_pool_and_each_worker(scene):
    pool = scene.spawn(5.0, mailbox=Bounded(3))
    tell_all(pool, range(4))
    with pytest.raises(MailboxFull):
        await pool.ask("asked")
    await scene.join("a", "b")
    await eventually(lambda: len(scene.workers()) == 4)
    tell_all(pool, range(4, 40))
    assert [letter.reason for letter in scene.letters] == ["mailbox-full"] * len(scene.letters)
    assert (scene.letters[0].message, len(scene.letters) >= 20) == (3, True)
    refused = len(scene.letters)
    await scene.sim.node("a").shutdown()  # what was accepted moves, also to full mailboxes
    await scene.accounts_for(range(40))
    assert len(scene.letters) == refused


@pytest.mark.slow
@every_routing
@simulated
async def test_send_waits_for_room_while_hosts_come_and_go(scene, routing):
    pool = scene.spawn(0.2, mailbox=Bounded(2), **routing)
    sent = []

    async def produce(numbers):
        for number in numbers:
            await pool.send(number)
            sent.append(number)
            assert len(sent) - len(HANDLED) - len(scene.letters) <= 6 * 4 + 8

    producers = asyncio.gather(*(produce(range(n, 300, 4)) for n in range(4)))
    await asyncio.sleep(10)
    assert len(sent) == 2
    await scene.join("a")
    await eventually(lambda: len(sent) > 20)
    await scene.join("b", "c")
    await eventually(lambda: len(sent) > 80, within=60)
    await scene.sim.node("a").shutdown()
    scene.sim.crash("b")
    await producers
    await scene.accounts_for(range(300))
    assert [letter.reason for letter in scene.letters] == ["node-lost"] * len(scene.letters)
    assert len(scene.letters) <= 4


@simulated
async def test_a_sent_broadcast_reaches_the_others_if_a_host_is_lost_during_the_wait(scene):
    pool = await scene.pool_on("ab", 0.2, count=1, routing="broadcast", mailbox=Bounded(1))
    scene.sim.crash("a")
    for number in range(10):
        await pool.send(number)
    await eventually(lambda: handled() == list(range(10)))


@pytest.mark.slow
@simulated
async def test_priorities_hold_while_the_backlog_moves(scene):
    pool = scene.spawn(1.0, count=1, mailbox=Priority(lambda number: -number))
    tell_all(pool, range(90))
    await scene.join("a")
    await eventually(handled)
    await scene.join("b", "c")
    await eventually(lambda: len(by_host()) == 3)
    await scene.sim.node("a").shutdown()
    await scene.accounts_for(range(90))
    assert handled()[0] == 89
    assert max(abs(89 - place - number) for place, number in enumerate(handled())) < 20
    assert scene.letters == []


# --- draining and pausing ---


@every_routing
@simulated
async def test_draining_handles_the_backlog_on_whatever_hosts_there_are(scene, routing):
    pool = scene.spawn(0.2, **routing)
    tell_all(pool, range(100))
    pool.stop(drain=True)
    pool.tell("late")
    with pytest.raises(ActorStopped):
        await pool.ask("late")
    await asyncio.sleep(10)
    await scene.join("a")
    await eventually(handled)
    await scene.sim.node("a").shutdown()
    await scene.join("b")
    await eventually(lambda: scene.actors() == [], within=60)
    assert sorted(handled()) == list(range(100))
    assert [letter.message for letter in scene.letters] == ["late"]


@pytest.mark.parametrize("hosts", ["", "ab"])
@simulated
async def test_a_pool_without_messages_drains_at_once(scene, hosts):
    pool = await scene.pool_on(hosts)
    pool.stop(drain=True)
    await eventually(lambda: scene.actors() == [], within=0.5)


@simulated
async def test_a_paused_pool_pauses_new_workers_and_steps_lose_nothing(scene):
    pool = scene.spawn()
    holding.hold(pool)
    tell_all(pool, range(20))
    assert (holding.mailboxes_of(pool), holding.can_step(pool)) == ([pool], False)
    await scene.join("a", "b")
    await asyncio.sleep(5)
    workers = holding.mailboxes_of(pool)
    assert ([worker.depth for worker in workers], HANDLED) == ([5] * 4, [])
    taken = workers[0].handle_next()
    await scene.sim.node("a").shutdown()
    await asyncio.sleep(5)
    assert handled() in ([], [taken])
    holding.let_go(pool)
    await scene.accounts_for(range(20))
    assert scene.letters == []


# --- outside of the simulation ---


async def test_one_warning_names_what_a_waiting_pool_needs(caplog):
    async with ActorSystem("a", bind="inproc://a"), ActorSystem("home") as home:
        home.spawn_pool(Work, size=PerNode(4), dispatcher=Remote("inproc://a", requires="gpu"))
        await until(lambda: caplog.messages)
    (warning,) = caplog.messages
    assert "Work wait for a host that has this class and the labels gpu" in warning


async def test_a_message_keeps_its_trace_while_it_waits_for_a_host():
    HANDLED.clear()
    async with ActorSystem("home") as home:
        pool = home.spawn_pool(Work, size=PerNode(1), dispatcher=Remote("inproc://a"))
        with tracing(home) as sent:
            await home.spawn(Sender, pool).ask([1, 2, 3])
            async with ActorSystem("a", bind="inproc://a") as host:
                with tracing(host) as received:
                    await until(lambda: len(received) == 3)
    assert handled() == [1, 2, 3]
    assert {span.trace_id for span in received} == {sent[0].trace_id}


async def test_an_attached_client_reads_and_steps_a_paused_pool():
    HANDLED.clear()
    async with ActorSystem("a", bind="inproc://a"), ActorSystem("home", attach=True) as home:
        pool = home.spawn_pool(Work, size=PerNode(2), dispatcher=Remote("inproc://a"), name="pool")
        await pool.ask("first", 30)
        admin = home.lookup("/system/admin")
        await admin.ask(PauseActor("/user/pool"), 50)
        asks = asyncio.gather(*(pool.ask(number, 30) for number in range(6)))
        await until(lambda: sum(each.mailbox_depth for each in home.snapshot()) == 6)
        assert (await admin.ask(ReadMailbox("/user/pool"), 50)).total == 6
        assert (await admin.ask(StepActor("/user/pool"), 50)).left == 5
        await until(lambda: len(HANDLED) == 2)
        await admin.ask(ResumeActor("/user/pool"), 50)
        assert await asks == ["a"] * 6


@pytest.mark.slow
async def test_threads_lose_no_message_while_hosts_shut_down():
    HANDLED.clear()
    urls = [f"inproc://{name}" for name in "abc"]
    async with (
        ActorSystem("a", bind=urls[0]) as a,
        ActorSystem("b", bind=urls[1]) as b,
        ActorSystem("c", bind=urls[2]),
        ActorSystem("home", heartbeat=30) as home,
    ):
        pool = home.spawn_pool(Work, size=PerNode(2), dispatcher=Remote(*urls))
        parts = [range(n, 9000, 3) for n in range(3)]
        threads = asyncio.gather(*(asyncio.to_thread(tell_all, pool, part) for part in parts))
        await asyncio.to_thread(lambda: pool.ask_future(-1, math.inf).result())
        await asyncio.gather(a.shutdown(), b.shutdown(), threads)
        pool.stop(drain=True)
        await until(lambda: not pool.is_alive)
        assert sorted(handled()) == list(range(-1, 9000))


@pytest.mark.system
def test_the_blocking_api_has_such_pools(tmp_path):
    url = f"ipc://{tmp_path}/host"
    with blocking.ActorSystem("host", bind=url), blocking.ActorSystem("home") as home:
        pool = home.spawn_pool(Work, size=PerNode(3), dispatcher=Remote(url))
        assert (pool.ask(1, timeout=30), pool.size) == ("host", 3)
        pool.resize(PerNode(1))
        assert (pool.ask(2, timeout=30), pool.size) == ("host", 1)
