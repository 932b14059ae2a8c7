"""Holon's own actors recover from their failures, whatever the strategy of the user's system."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from itertools import count
from typing import Any
from unittest.mock import patch

import pytest

from holon_actors import Actor, ActorSystem, Engine, OneForAll, OutcomeUnknown, flow
from holon_actors.actors import ActorFailed, ActorStopped
from holon_actors.actors.kernel.component import LIMITED_RESTARTS, Component
from holon_actors.distributed import Consensus, Coordinator, CoordinatorClient, Worker
from holon_actors.distributed.consensus import MemberStopped, RaftGroup, RaftSettings
from holon_actors.distributed.consensus.member.member import RaftMember
from holon_actors.distributed.coordinator import coordinator as coordinator_module
from holon_actors.distributed.coordinator.coordinator_actor import CoordinatorActor
from holon_actors.distributed.coordinator.job_runner import JobRunner
from holon_actors.distributed.coordinator.job_store import MemoryJobStore
from holon_actors.durable import DurableEngine, Entity
from holon_actors.mesh import MeshNode, NoHealthyEndpoint, Router, StaticDiscovery
from holon_actors.runtime import ExecutorCrashed
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import SMALL, Registers
from tests.distributed.test_backends_connection import FakeCluster, square
from tests.support.soak import runs
from tests.support.virtual_time import run_virtual

Call = Callable[[int], Awaitable[None]]


class Planted(Exception):
    """The failure that a test causes."""


class Parser(Actor):
    def receive(self, message: Any, sender: Any) -> int:
        return int(message)


@flow
async def double(x: int) -> int:
    await asyncio.sleep(0.05)
    return 2 * x


@flow
async def twice(x: int) -> Any:
    for _ in range(2):
        await asyncio.sleep(0.02)
        yield x


class World:
    """Systems in which one failure of a user's actor would stop all other actors."""

    def __init__(self, sim: Simulation, stack: AsyncExitStack) -> None:
        self.sim = sim
        self.enter = stack.enter_async_context
        self.parsers: dict[ActorSystem, Any] = {}
        self.failures: list[ActorFailed] = []

    def system(self, name: str) -> Any:
        system: Any = self.sim.node(name, supervision=OneForAll(max_restarts=1, window=1e6))
        self.parsers[system] = system.spawn(Parser)
        system.events.subscribe(ActorFailed, self.failures.append)
        return system

    def actors(self) -> list[Any]:
        """Return Holon's actors, children before their parents."""
        found = [(s, each.path) for s in self.parsers for each in reversed(s.snapshot())]
        cells = [system.lookup(path) for system, path in found]
        return [cell for cell in cells if cell not in self.parsers.values()]

    async def worker(self, name: str, **options: Any) -> None:
        system = self.system(name)
        engine = Engine(max_concurrency=2, system=system)
        await self.enter(
            Worker(
                flows=[double],
                max_concurrency=2,
                engine=engine,
                name=name,
                system=system,
                **options,
            )
        )


async def engine(world: World) -> tuple[Call, Any]:
    running = await world.enter(Engine(max_concurrency=2, system=world.system("a")))

    async def call(x: int) -> None:
        assert await running.execute(double, x) == 2 * x

    return call, ExecutorCrashed


async def durable_engine(world: World) -> tuple[Call, Any]:
    running = await world.enter(
        DurableEngine(world.sim.store(), [double], system=world.system("a"))
    )

    async def call(x: int) -> None:
        assert await (await running.submit(double, x)) == 2 * x

    return call, ExecutorCrashed


@dataclass
class Latest:
    value: int = 0


class Echo(Entity[Latest]):
    def receive(self, message: int, sender: Any) -> int:
        self.state.value = message
        return message


async def entities(world: World) -> tuple[Call, Any]:
    store = world.sim.store()
    await world.enter(DurableEngine(store, entities=[Echo], system=world.system("host")))
    client = await world.enter(DurableEngine(store, system=world.system("client")))

    async def call(x: int) -> None:
        assert await client.ref(Echo, str(x % 2)).ask(x) == x
        await asyncio.sleep(0.05)

    return call, ()


async def mesh(world: World) -> tuple[Call, Any]:
    system = world.system("node")
    running = Engine(max_concurrency=2, system=system)
    await world.enter(MeshNode("node", system=system, flows=[double, twice], engine=running))
    discovery = StaticDiscovery(["sim://node"])
    router = await world.enter(Router(discovery=discovery, system=world.system("router")))

    async def call(x: int) -> None:
        assert await router.call("double", x) == 2 * x
        assert [item async for item in router.stream("twice", x)] == [x, x]

    return call, (ExecutorCrashed, NoHealthyEndpoint)


def jobs_of(*clients: Any) -> Call:
    async def call(x: int) -> None:
        client = clients[x % len(clients)]
        assert [each async for each in client.map(double, range(3))] == [0, 2, 4]
        assert await (await client.submit(double, x)) == 2 * x

    return call


async def cluster(world: World) -> tuple[Call, Any]:
    await world.worker("dialled")
    coordinator = await world.enter(Coordinator(["sim://dialled"], system=world.system("c")))
    await world.worker("joining", join=["sim://c"])
    client = await world.enter(CoordinatorClient(["sim://c"], system=world.system("client")))
    return jobs_of(coordinator, client), ExecutorCrashed


async def replicated_cluster(world: World) -> tuple[Call, Any]:
    await world.worker("w")
    urls = [f"sim://{name}?peer={name}" for name in "ab"]
    for name in "ab":
        system, disk = world.system(name), world.sim.disk(name)
        consensus = Consensus(members=urls, disk=disk, settings=RaftSettings(tick_s=0.1))
        await world.enter(Coordinator(["sim://w"], consensus=consensus, system=system))
    client = await world.enter(CoordinatorClient(urls, system=world.system("client")))
    return jobs_of(client), ExecutorCrashed


async def backend(world: World) -> tuple[Call, Any]:
    with patch.object(coordinator_module, "_choose_backend", lambda _: FakeCluster()):
        coordinator = Coordinator(backend="dask://fake", system=world.system("c"))
    await world.enter(coordinator)

    async def call(x: int) -> None:
        assert [each async for each in coordinator.map(square, range(3))] == [0, 1, 4]

    return call, ()


async def members(world: World, names: str) -> list[RaftGroup]:
    urls = {name: f"sim://{name}" for name in names}
    groups = []
    for name in names:
        system, disk = world.system(name), world.sim.disk(name)
        group = RaftGroup(name, urls, Registers(), system=system, disk=disk, settings=SMALL)
        groups.append(await world.enter(group))
    return groups


async def raft(world: World, names: str = "abc") -> tuple[Call, Any]:
    groups = await members(world, names)

    async def call(x: int) -> None:
        group = groups[x % len(groups)]
        assert await group.propose(["append", str(x), x]) == [x]  # once, also after a retry
        assert await group.read(str(x)) == [x]
        await asyncio.sleep(0.05)

    return call, ()


async def sole_raft_member(world: World) -> tuple[Call, Any]:
    return await raft(world, "a")


async def raise_in(cell: Any, after: int) -> bool:
    """Let an actor raise instead of handling a message. Returns False if it has ended before."""
    if cell._actor is None:
        return False
    actor, seen = cell._actor, count()
    receive, raised = actor.receive, asyncio.Event()

    def failing(message: Any, sender: Any) -> Any:
        if next(seen) < after and message != "fail":
            return receive(message, sender)
        raised.set()
        raise Planted(f"{cell.address} at {message!r:.80}")

    actor.receive = failing
    for _ in range(2):
        await asyncio.sleep(0.3)
        if cell.is_alive and not raised.is_set():
            cell.tell("fail")  # the load does not reach it
    return raised.is_set()


def run_world(scenario: Callable[[World], Awaitable[None]], seed: int = 1) -> None:
    async def run(sim: Simulation) -> None:
        async with asyncio.timeout(600), AsyncExitStack() as stack:
            await scenario(World(sim, stack))

    Simulation(seed).run(run)


def kind_of(cell: Any) -> tuple[str, str]:
    """Return the node of an actor, with its path if peers know that, or else with its class."""
    is_known = cell._name is not None and is_top_level(cell)
    return cell.system.name, cell.path if is_known else cell.actor_class.__name__


def is_top_level(cell: Any) -> bool:
    return cell.path.count("/") == 2


async def fail_users_actors(world: World) -> None:
    await asyncio.sleep(0.3)
    before = {cell: cell._actor for cell in world.actors() if is_top_level(cell)}
    for parser in world.parsers.values():
        with pytest.raises(ValueError, match="tea"):
            await parser.ask("tea")
        assert await parser.ask("1") == 1
    for cell, instance in before.items():
        assert cell._actor is instance or kind_of(cell)[1] == "_Reader"  # of a finished stream
    world.failures.clear()


async def find_kinds(world: World) -> set[tuple[str, str]]:
    found: set[tuple[str, str]] = set()
    for _ in range(20):  # some actors exist only during a call
        await asyncio.sleep(0.03)
        found.update(map(kind_of, world.actors()))
    return found


async def fail_one(world: World, kind: tuple[str, str]) -> None:
    while True:
        await asyncio.sleep(0.03)
        cell = next((each for each in world.actors() if kind_of(each) == kind), None)
        if cell is not None and await raise_in(cell, world.sim.draw("message", 4)):
            return


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(runs(20, quick=1)))
@pytest.mark.parametrize(
    "start",
    [
        engine,
        durable_engine,
        entities,
        mesh,
        cluster,
        replicated_cluster,
        backend,
        raft,
        sole_raft_member,
    ],
)
def test_calls_survive_a_failure_of_each_actor_in_turn(start: Any, seed: int) -> None:
    async def scenario(world: World) -> None:
        call, documented = await start(world)
        numbers = count()

        async def load(until: asyncio.Future[Any]) -> None:
            while not until.done():
                try:
                    await call(next(numbers))
                except documented:
                    await asyncio.sleep(0.01)

        async def under_load(fault: Awaitable[Any]) -> Any:
            task = asyncio.ensure_future(fault)
            async with asyncio.timeout(20):
                await asyncio.gather(task, load(task), load(task))
                await call(next(numbers))
            return task.result()

        await under_load(fail_users_actors(world))
        kinds = await under_load(find_kinds(world))
        kinds.discard(("host", "Echo"))  # This is the code of a user, whose caller gets its error.
        users = [parser._actor for parser in world.parsers.values()]
        for kind in sorted(kinds):
            await under_load(fail_one(world, kind))

        assert len(world.failures) >= len(kinds)
        assert [each for each in world.failures if not isinstance(each.error, Planted)] == []
        assert {kind for kind in kinds if "/" in kind[1]} <= set(map(kind_of, world.actors()))
        assert [parser._actor for parser in world.parsers.values()] == users

    run_world(scenario, seed)


def test_a_job_that_must_not_repeat_fails_with_its_coordinators_actor() -> None:
    async def scenario(world: World) -> None:
        system = world.system("w")
        once = flow(double, name="once", idempotent=False)
        await world.enter(Worker(flows=[once], engine=Engine(system=system), system=system))
        coordinator = await world.enter(Coordinator(["sim://w"], system=world.system("c")))
        assert await coordinator.execute(once, 1) == 2
        running = asyncio.ensure_future(coordinator.execute(once, 2))
        await asyncio.sleep(0.02)
        await raise_in(coordinator.system.lookup("/user/coordinator"), 0)
        with pytest.raises(OutcomeUnknown):
            await running

    run_world(scenario)


def test_a_submit_survives_a_failure_of_the_client_while_it_is_stored(monkeypatch: Any) -> None:
    commit = MemoryJobStore.commit

    def commit_late(*args: Any) -> None:
        asyncio.get_running_loop().call_later(1, commit, *args)

    async def scenario(world: World) -> None:
        await world.worker("w")
        await world.enter(Coordinator(["sim://w"], system=world.system("c")))
        client = await world.enter(CoordinatorClient(["sim://c"], system=world.system("client")))
        assert await client.execute(double, 1) == 2
        monkeypatch.setattr(MemoryJobStore, "commit", commit_late)
        submitting = asyncio.ensure_future(client.submit(double, 2))
        await asyncio.sleep(0.1)
        assert await raise_in(client._actor.ref, 0)
        assert await (await submitting) == 4

    run_world(scenario)


def test_a_snapshot_is_taken_although_the_members_actor_fails_at_the_request() -> None:
    async def scenario(world: World) -> None:
        (group,) = await members(world, "a")
        await group.propose(["put", "key", 1])
        group._ref._actor.receive = None
        assert await group.snapshot() == group.status().applied_index

    run_world(scenario)


def test_a_coordinator_that_keeps_failing_goes_out_of_service(monkeypatch: Any) -> None:
    async def scenario(world: World) -> None:
        coordinator = await world.enter(Coordinator(system=world.system("c")))
        monkeypatch.setattr(JobRunner, "tick", None)
        with pytest.raises(TypeError):
            await coordinator.serve_forever()
        assert str(coordinator.why_not_ready).startswith("out of service")
        failed = [each for each in world.failures if each.ref.actor_class is CoordinatorActor]
        assert len(failed) == LIMITED_RESTARTS.max_restarts + 1

    run_world(scenario)


def test_a_raft_member_that_keeps_failing_stops(monkeypatch: Any) -> None:
    async def scenario(world: World) -> None:
        (group,) = await members(world, "a")
        monkeypatch.setattr(RaftMember, "receive", None)
        with pytest.raises(MemberStopped, match="TypeError"):
            await group.serve_forever()

    run_world(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("start", [engine, durable_engine, mesh, cluster, raft])
def test_all_can_be_stopped_while_their_actors_restart(start: Any) -> None:
    async def scenario(sim: Simulation) -> None:
        async with asyncio.timeout(600), AsyncExitStack() as stack:
            world = World(sim, stack)
            await start(world)
            await asyncio.sleep(1)
            for cell in world.actors():
                if cell.path.count("/") == 2:
                    cell._actor.receive = None
                    cell.tell("fail")
            await asyncio.sleep(0.001)
        await eventually(lambda: all(cell.path.startswith("/system") for cell in world.actors()))

    Simulation(1).run(scenario)


def test_a_replaced_actor_keeps_its_path_and_its_place_in_the_shutdown() -> None:
    stopped: list[str] = []

    class Noting(Parser):
        def stopped(self) -> None:
            stopped.append(self.ref.path)

    async def main() -> None:
        async with ActorSystem(supervision=OneForAll()) as system:
            system.spawn(Noting, name="first")
            component = Component(system, Noting, name="own", replace=True)
            system.spawn(Noting, name="last")
            for _ in range(2):
                with pytest.raises(ActorStopped, match="tea"):
                    await component.ref.ask("tea")
                await asyncio.sleep(1)
            assert system.lookup("/user/own") is component.ref
            stopped.clear()

    run_virtual(main())
    assert stopped == ["/user/last", "/user/own", "/user/first"]
