"""Jobs over seeds of the simulation, while an operator replaces the coordinators, lets them start
over, or deploys the workers again and again.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from contextlib import suppress

import pytest

from holon_actors import Coordinator, CoordinatorClient, OutcomeUnknown, Worker, flow
from holon_actors.distributed import Consensus, PoisonTask, SchedulingSettings
from holon_actors.distributed.consensus import RaftError, RaftSettings
from holon_actors.testing import FaultPlan, Simulation, eventually, explore
from tests.support.soak import runs

pytestmark = pytest.mark.slow

RAFT = RaftSettings(tick_s=0.1)
# Chance ends many links here, and no task is to blame.
NEVER_POISON = SchedulingSettings(poison_threshold=1_000)
FAULTS = FaultPlan.swarm(
    loss=0.1, crash_every_s=5.0, pause_every_s=5.0, partition_every_s=5.0, reset_every_s=3.0
)
starts = Counter()


@flow
async def double(x: int) -> int:
    await asyncio.sleep(0.2)
    return 2 * x


@flow(idempotent=False)
async def pay(order: int) -> int:
    starts[order] += 1
    await asyncio.sleep(0.2)
    return order


@flow
async def train(model: int) -> int:
    starts[model] += 1
    await asyncio.sleep(20)
    return model


def url_of(name):
    return f"sim://{name}?peer={name}"


class Coordinators:
    """Three coordinators, which come back after a crash until they are retired."""

    def __init__(self, sim):
        self.sim = sim
        self.names = ["c1", "c2", "c3"]
        self.running = {}
        self.volume = 0  # The coordinators start over when this changes.
        self._spare_names = (f"c{number}" for number in itertools.count(4))
        for name in self.names:
            self._add_node(name, join=False)

    @property
    def urls(self):
        return [url_of(name) for name in self.names]

    def _add_node(self, name, *, join):
        members = self.urls  # No running coordinator gets a new list.

        def start(system):
            if name not in self.names:
                return asyncio.sleep(0)
            disk = self.sim.disk(f"{name}, volume {self.volume}")
            disk.crash()  # Only a node's own disk crashes with it.
            consensus = Consensus(members=members, disk=disk.reopen(), settings=RAFT, join=join)
            coordinator = Coordinator(consensus=consensus, settings=NEVER_POISON, system=system)
            self.running[name] = coordinator
            return coordinator.start()

        self.sim.node(name, start=start)

    def _crash(self, name):
        self.running.pop(name, None)
        if self.sim.nodes[name] != "crashed":
            self.sim.crash(name)

    def _find_leading_group(self):
        for name, coordinator in self.running.items():
            if self.sim.nodes[name] == "up" and coordinator._runner is not None:
                return coordinator._replicated._group
        return None

    async def _change(self, request, is_done):
        """Repeat a change of the members, at whichever coordinator leads, until it is committed."""
        while True:
            group = self._find_leading_group()
            if group is not None:
                status = group._started_state.core.status()
                if is_done(group._started_state.configuration) and not status.changing:
                    return
                # A call hangs if its node crashes, and the operator then starts another.
                with suppress(RaftError, TimeoutError):
                    await asyncio.wait_for(request(group), 6)
            await asyncio.sleep(0.2)

    async def replace(self, old_name):
        self.names.remove(old_name)
        self._crash(old_name)
        await self._change(
            lambda group: group.remove(old_name, timeout=5),
            lambda configuration: not configuration.votes(old_name),
        )
        new_name = next(self._spare_names)
        self.names.append(new_name)
        self._add_node(new_name, join=True)
        await self._change(
            lambda group: group.add(new_name, url_of(new_name), timeout=5),
            lambda configuration: configuration.votes(new_name) and not configuration.joint,
        )

    def restart_all(self, *, start_over):
        for name in self.names:
            self._crash(name)
        self.volume += start_over
        for name in self.names:
            self.sim.restart(name)


async def calm_after(sim, seconds):
    await asyncio.sleep(seconds)
    await sim.calm()


async def replacing_all_coordinators(sim: Simulation) -> None:
    starts.clear()
    coordinators = Coordinators(sim)
    first_urls = coordinators.urls
    worker = Worker(flows=[double, pay], join=first_urls, system=sim.node("worker"))
    calming = asyncio.create_task(calm_after(sim, 12))
    client = CoordinatorClient(first_urls, system=sim.node("client"))
    async with worker, client, asyncio.timeout(300):

        async def pay_once(order):
            await asyncio.sleep(sim.draw("until it is paid", 4))
            with suppress(OutcomeUnknown):
                assert await client.execute(pay, order) == order
            assert starts[order] <= 1

        for number, name in enumerate(sim.rng.sample(coordinators.names, 3)):
            job = await client.submit(double, number)
            await client.execute(double, 0)  # The worker and the client have reached the leader.
            await asyncio.gather(coordinators.replace(name), pay_once(number))
            assert await job == 2 * number
        await calming
        assert await client.execute(double, 21) == 42
        assert await client.job(job.id) == 4
        await eventually(
            lambda: not any(member.why_not_ready for member in coordinators.running.values()),
            within=30,
        )


async def starting_over(sim: Simulation) -> None:
    coordinators = Coordinators(sim)
    worker = Worker(flows=[double], join=coordinators.urls, system=sim.node("worker"))
    calming = asyncio.create_task(calm_after(sim, 12))
    client = CoordinatorClient(coordinators.urls, system=sim.node("client"))
    async with worker, client, asyncio.timeout(300):
        for number in range(2):
            for _ in range(1 + sim.draw("further elections", 3)):
                await client.execute(double, 0)
                coordinators.restart_all(start_over=False)
                await asyncio.sleep(0.5)
            await client.execute(double, 0)
            running = asyncio.create_task(client.execute(double, number))
            await asyncio.sleep(sim.draw("until they start over", 300) / 1_000)
            coordinators.restart_all(start_over=True)
            assert await running == 2 * number
            assert await client.execute(double, 21) == 42
        await calming


async def deploying_again_and_again(sim: Simulation) -> None:
    """The links are sound here, because a lost link does count against a task."""
    starts.clear()
    deploys = 3 + sim.draw("further deploys", 8)
    models = list(range(1 + sim.draw("further tasks", 3)))
    names = (f"w{number}" for number in itertools.count())

    async def start_worker():
        name = next(names)
        worker = Worker(
            flows=[train], join=["sim://app"], max_concurrency=4, name=name, system=sim.node(name)
        )
        await worker.start()
        return worker

    async with Coordinator(system=sim.node("app")) as cluster, asyncio.timeout(600):
        worker = await start_worker()
        jobs = [await cluster.submit(train, model) for model in models]
        for deploy in range(1, deploys + 1):
            await eventually(lambda: starts.total() == deploy * len(models), within=30)  # noqa: B023
            old_worker = worker
            starts_first = sim.draw("the successor starts first", 2)
            if starts_first:
                worker = await start_worker()
            await old_worker.drain(sim.draw("drain timeout", 3_000) / 1_000)
            await old_worker.stop()
            if not starts_first:
                worker = await start_worker()
        assert await asyncio.gather(*jobs) == models


@pytest.mark.parametrize("scenario", [replacing_all_coordinators, starting_over])
def test_a_running_worker_and_client_find_each_new_leader(scenario):
    explore(scenario, seeds=runs(20, quick=1), faults=FAULTS, shrink_s=0.0)


def test_ten_deploys_make_no_task_poison():
    explore(deploying_again_and_again, seeds=runs(20, quick=2), faults=FaultPlan(), shrink_s=0.0)


@pytest.mark.parametrize(
    ("repeatable", "error", "drains"), [(True, PoisonTask, 13), (False, OutcomeUnknown, 1)]
)
def test_a_task_that_outlasts_each_worker_ends_with_an_error(repeatable, error, drains):
    task = flow(train, name="endless", idempotent=repeatable)

    async def scenario(sim):
        starts.clear()
        async with Coordinator(system=sim.node("app")) as cluster:
            job = await cluster.submit(task, 0)
            for number in range(1, drains + 1):
                name = f"w{number}"
                worker = Worker(flows=[task], join=["sim://app"], name=name, system=sim.node(name))
                async with worker:
                    await eventually(lambda: starts[0] == number, within=10)  # noqa: B023
                    await worker.drain(0.1)
            with pytest.raises(error):
                await job
            log = "\n".join(line.text for line in (await cluster.describe(job.id)).log)
            assert ("uses up no attempt: worker w1 was stopped" in log) == repeatable

    Simulation(1).run(scenario)
