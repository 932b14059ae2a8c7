"""Coordinators that hold their jobs in a Raft group, on virtual time."""

from __future__ import annotations

import asyncio
import gc
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from holon_actors import ActorSystem, ConfigError, OutcomeUnknown, flow
from holon_actors.distributed import (
    Consensus,
    Coordinator,
    CoordinatorClient,
    CoordinatorUnreachable,
    JobCancelled,
    JobTimeout,
)
from holon_actors.distributed.consensus import MemberStopped, NewerFormat, RaftGroup
from holon_actors.distributed.consensus.machines import StateMismatch
from holon_actors.distributed.coordinator import stored_jobs
from holon_actors.distributed.coordinator.job_runner import JobRunner
from holon_actors.distributed.coordinator.job_table import (
    Change,
    JobAccepted,
    JobFinished,
    TasksDone,
)
from holon_actors.distributed.coordinator.replicated_store import JobMachine
from holon_actors.distributed.coordinator.stored_jobs import StoredResults
from holon_actors.distributed.messages import AddInput, OpenJob
from holon_actors.distributed.packed import Packed, pack, size_of, unpack
from holon_actors.storage import StorageError
from holon_actors.testing import Simulation, eventually
from tests.distributed.coordinator.stored_jobs import STORED, changes
from tests.distributed.kit import working
from tests.support.soak import SOAK, runs

NAMES = ["c1", "c2", "c3"]
MEMBERS = [f"sim://{name}?peer={name}" for name in NAMES]


@flow
async def slow(x: int) -> int:
    await asyncio.sleep(1.0)
    return 2 * x


@flow
async def doze(seconds: float) -> float:
    await asyncio.sleep(seconds)
    return seconds


class Coordinators:
    """Three coordinators with a worker."""

    def __init__(self, sim: Simulation, served: Any = slow, slots: int = 2) -> None:
        self.sim = sim
        self.running: dict[str, Coordinator] = {}
        self.renewed: set[str] = set()  # that have begun anew with an empty disk
        sim.node("w1", start=working([served], slots))
        for name in NAMES:
            sim.node(name, start=self._start)

    async def _start(self, system: ActorSystem) -> None:
        name = system.name
        is_new = name in self.renewed
        disk = self.sim.disk(f"another of {name}" if is_new else name).reopen()
        consensus = Consensus(members=MEMBERS, disk=disk, join=is_new)
        coordinator = Coordinator(["sim://w1"], consensus=consensus, system=system)
        self.running[name] = coordinator
        await coordinator.start()

    def group(self, name: str) -> RaftGroup:
        store: Any = self.running[name]._replicated
        group: RaftGroup = store._group
        return group

    @property
    def leader(self) -> str | None:
        """The coordinator that leads, if those that are up agree."""
        up = [name for name in NAMES if self.sim.nodes[name] == "up"]
        if any(self.running[name]._replicated is None for name in up):
            return None
        try:
            leaders = {self.group(name).leader for name in up}
        except ConfigError:  # one has not started
            return None
        return leaders.pop() if len(leaders) == 1 else None


@pytest.mark.slow
def test_an_accepted_job_outlives_its_leader_and_a_time_without_majority() -> None:
    async def scenario(sim: Simulation) -> None:
        coordinators = Coordinators(sim)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            job = await client.submit(slow, 4)
            leader = coordinators.leader
            assert leader is not None
            others = [name for name in NAMES if name != leader]
            for name in others:
                sim.crash(name)
            await asyncio.sleep(15.0)
            assert job.status == "running"
            sim.crash(leader)
            for name in others:
                sim.restart(name)
            assert await job == 8

    Simulation(1).run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("by_name", [False, True])  # the client does not know the flow then
def test_a_task_that_may_run_once_only_does_so_when_its_coordinator_dies(by_name: bool) -> None:
    ran: list[int] = []

    @flow(idempotent=False)
    async def charge(cents: int) -> int:
        ran.append(cents)
        await asyncio.sleep(5.0)
        return cents

    async def scenario(sim: Simulation) -> None:
        ran.clear()
        coordinators = Coordinators(sim, charge, slots=1)
        called: Any = "charge" if by_name else charge
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            begun = await client.submit(charge, 1)
            waits = await client.submit(charge, 2)
            needs_client = asyncio.create_task(client.execute(called, 3))
            await asyncio.sleep(1.0)
            assert ran == [1]
            sim.crash(coordinators.leader or "")
            with pytest.raises(OutcomeUnknown, match="charge"):
                await begun
            with pytest.raises(OutcomeUnknown, match="charge"):
                await needs_client
            assert await waits == 2
            assert ran == [1, 2]

    Simulation(1).run(scenario)


@pytest.mark.slow
def test_a_coordinator_that_has_lost_its_folder_is_replaced() -> None:
    async def scenario(sim: Simulation) -> None:
        coordinators = Coordinators(sim)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            assert await (await client.submit(slow, 1)) == 2
            sim.crash("c2")
            await eventually(lambda: coordinators.leader, within=30)
            stays = coordinators.group(coordinators.leader or "")
            await stays.remove("c2")
            coordinators.renewed.add("c2")
            sim.restart("c2")
            await stays.add("c2", MEMBERS[1])
            sim.crash(stays.node_id)  # the new one is needed for a majority
            assert await (await client.submit(slow, 4)) == 8

    Simulation(1).run(scenario)


def test_a_client_says_so_when_all_coordinators_are_gone() -> None:
    async def scenario(sim: Simulation) -> None:
        Coordinators(sim)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            assert await client.execute(slow, 1) == 2
            for name in NAMES:
                sim.crash(name)
            await asyncio.sleep(10.0)
            with pytest.raises(CoordinatorUnreachable, match="sim://c1"):
                await client.execute(slow, 1)

    Simulation(1).run(scenario)


async def submit_all(client: CoordinatorClient, count: int) -> list[float]:
    """Submit jobs evenly over a tenth of a second, and return their results."""

    async def later(number: int) -> Any:
        await asyncio.sleep(number / (10 * count))
        return await (await client.submit(doze, number / 1_000))

    return await asyncio.gather(*map(later, range(count)))


@pytest.mark.slow
@pytest.mark.parametrize("end", ["is stopped", "has a disk error"])
def test_no_job_fails_with_a_leader_that(end: str) -> None:
    count = 100 if SOAK else 25

    async def scenario(sim: Simulation) -> None:
        coordinators = Coordinators(sim, doze, slots=100)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            assert await client.execute(doze, 0.0) == 0.0
            leader = await eventually(lambda: coordinators.leader, within=30)
            results = asyncio.create_task(submit_all(client, count))
            await asyncio.sleep(0.05)
            if end == "is stopped":
                await coordinators.running[leader].stop()
            else:
                sim.disk(leader).fail_next("sync")
            assert await results == [number / 1_000 for number in range(count)]

    for seed in range(runs(3, quick=1)):
        Simulation(seed).run(scenario)


def test_a_coordinator_whose_disk_fails_is_not_ready_and_ends_with_the_cause() -> None:
    async def scenario(sim: Simulation) -> None:
        coordinators = Coordinators(sim)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            assert await client.execute(slow, 1) == 2
            name = next(name for name in NAMES if name != coordinators.leader)
            follower = coordinators.running[name]
            assert follower.ready
            sim.disk(name).fail_next("sync")
            assert await (await client.submit(slow, 2)) == 4
            assert not follower.ready
            with pytest.raises(MemberStopped, match="sync"):
                await follower.serve_forever()

    Simulation(1).run(scenario)


@pytest.mark.slow
def test_a_leader_whose_actor_fails_finishes_its_jobs_and_stays_in_service(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def fail_once(_runner: JobRunner, **_options: bool) -> None:
        monkeypatch.undo()
        raise RuntimeError("a bug")

    async def scenario(sim: Simulation) -> None:
        coordinators = Coordinators(sim, doze)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            job = await client.submit(doze, 5.0)
            leader = coordinators.running[coordinators.leader or ""]
            monkeypatch.setattr(JobRunner, "tick", fail_once)
            async with asyncio.timeout(60.0):
                assert await job == 5.0
            assert leader.ready

    Simulation(1).run(scenario)


@pytest.mark.slow
def test_an_end_that_the_group_has_not_stored_is_told_to_nobody() -> None:
    async def scenario(sim: Simulation) -> None:
        coordinators = Coordinators(sim, doze)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            job = await client.submit(doze, 1_000.0, id="a")
            await asyncio.sleep(1.0)
            leader = coordinators.leader or ""
            others = [name for name in NAMES if name != leader]
            for name in others:
                sim.crash(name)
            job.cancel()
            await asyncio.sleep(15.0)
            assert job.status == "running"
            sim.crash(leader)  # the only one that knows of the end
            for name in others:
                sim.restart(name)
            with pytest.raises(JobCancelled):
                await job
            assert (await client.describe("a")).info.status == "cancelled"

    Simulation(1).run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("lost", ["all", "the followers"])
def test_nobody_waits_without_end_when_no_coordinator_leads(lost: str) -> None:
    async def scenario(sim: Simulation) -> None:
        coordinators = Coordinators(sim, doze, slots=4)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            job = await client.submit(doze, 20.0)
            names = [name for name in NAMES if lost == "all" or name != coordinators.leader]
            for name in names:
                sim.crash(name)
            waits = [
                job,
                client.execute(doze, 20.0),
                client.submit(doze, 20.0),
                anext(client.map(doze, [20.0])),
            ]
            async with asyncio.timeout(40.0):
                errors = await asyncio.gather(*waits, return_exceptions=True)
            assert [type(error) for error in errors] == [CoordinatorUnreachable] * 4
            for name in names:
                sim.restart(name)
            assert await job == 20.0  # it was accepted

    Simulation(1).run(scenario)


def test_a_time_limit_goes_on_while_no_coordinator_leads() -> None:
    async def scenario(sim: Simulation) -> None:
        Coordinators(sim, doze)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            await client.wait_reachable()
            began = sim.time()
            running = asyncio.create_task(client.execute(doze, 100.0, timeout=5.0))
            await asyncio.sleep(1.0)
            for name in NAMES:
                sim.crash(name)
            with pytest.raises(JobTimeout, match=r"'doze': not done after 5\.0 s"):
                await running
            assert sim.time() - began < 8.0

    Simulation(1).run(scenario)


async def test_a_coordinator_that_cannot_start_frees_its_address(tmp_path: Path) -> None:
    address = f"ipc://{tmp_path}/c.sock"
    (tmp_path / "file").touch()

    def made(folder: str) -> Coordinator:
        consensus = Consensus(members=[address], data_dir=tmp_path / folder)
        return Coordinator(bind=address, consensus=consensus)

    with pytest.raises(StorageError):
        await made("file").start()
    async with made("folder") as coordinator:
        assert await coordinator.jobs() == []


def test_a_coordinator_has_to_be_among_the_members() -> None:
    async def scenario(sim: Simulation) -> None:
        consensus = Consensus(members=MEMBERS, disk=sim.disk("c4"))
        coordinator = Coordinator(consensus=consensus, system=sim.node("c4"))
        with pytest.raises(ConfigError, match="sim://c4 is not among sim://c1"):
            await coordinator.start()
        await coordinator.stop()

    Simulation(1).run(scenario)


# --- job machine ---


RELEASES = ["release_0_2_0"]


def stored(name: str) -> Any:
    return unpack(Packed((STORED / name).read_bytes()))


def restored(parts: list[Any]) -> JobMachine:
    machine = JobMachine()
    for _ in machine.restore_parts(iter(parts)):
        pass
    return machine


def check(machine: JobMachine) -> None:
    table = machine.table
    assert table.epoch == 7
    assert {name: job.status for name, job in table.jobs.items()} == {
        "running": "running",
        "done": "done",
        "failed": "failed",
    }
    running, done = table.jobs["running"], table.jobs["done"]
    assert (running.opened.flow, running.opened.priority, running.total) == ("total", 3, 6)
    assert [unpack(piece.value) for piece in running.input if piece.value] == [[1, 2, 3, 4], [5, 6]]
    assert list(running.done) == [(0, 3)]
    assert [unpack(each.results) for each in done.results if each.results] == [21]
    assert (done.accepted_at, done.finished_at) == (1_700_000_000.0, 1_700_000_009.0)
    assert table.jobs["failed"].error == ["ValueError", "no"]


@pytest.mark.parametrize("release", RELEASES)
def test_the_log_and_the_snapshot_of_a_release_are_read(release: str) -> None:
    machine = JobMachine()
    for change in stored(f"{release}.log"):
        assert machine.apply(change)
    check(machine)
    check(restored(stored(f"{release}.snapshot")))


def test_a_job_of_a_later_release_may_have_more_fields() -> None:
    parts = stored(f"{RELEASES[-1]}.snapshot")
    check(restored([[*part, "more"] if isinstance(part, list) else part for part in parts]))


def test_a_snapshot_of_a_later_format_is_refused() -> None:
    with pytest.raises(StateMismatch) as raised:
        restored([{"format": "holon.jobs/3001", "epoch": 1}])
    assert isinstance(raised.value.__cause__, NewerFormat)
    assert raised.value.__cause__.needed == "holon-actors>=0.3.1"
    with pytest.raises(StateMismatch, match=r"holon\.kv/1"):
        restored([{"format": "holon.kv/1"}])


def test_a_snapshot_shows_the_jobs_as_they_were_when_it_was_begun() -> None:
    machine = JobMachine()
    made = changes()
    for change in made[:5]:
        machine.apply(change)
    parts = machine.snapshot_parts()
    for change in made[5:]:
        machine.apply(change)
    check(machine)
    before = restored(list(parts)).table.jobs
    assert {job.status for job in before.values()} == {"running"}
    assert not any(job.done.count or job.results for job in before.values())


def test_no_part_of_a_snapshot_is_much_larger_than_a_megabyte() -> None:
    machine = JobMachine()
    pieces = [AddInput("big", n, n + 1, pack([bytes(400_000)])) for n in range(20)]
    machine.apply(Change(1, JobAccepted(OpenJob("big", "total"), pieces, 0.0)))
    for n in range(20):
        results = StoredResults(n, n + 1, [(n, n + 1)], pack(bytes(400_000)))
        machine.apply(Change(1, TasksDone("big", results)))
    parts = list(machine.snapshot_parts())
    assert max(size_of(pack(part)) for part in parts) < 1_500_000
    assert restored(parts).table.jobs["big"].parts() == machine.table.jobs["big"].parts()


def test_changes_of_a_coordinator_that_leads_no_longer_do_not_count() -> None:
    machine = JobMachine()
    accepted = changes()[1]
    assert machine.apply(accepted)
    assert not machine.apply(replace(changes()[5], epoch=6))
    assert not machine.table.jobs["running"].done.count


def finished(count):
    machine = JobMachine()
    for number in range(count):
        job = f"job {number}"
        pieces = [AddInput(job, 0, 1, pack([number]), complete=True)]
        results = StoredResults(0, 1, [(0, 1)], pack([-number]))
        accepted = JobAccepted(OpenJob(job, "negate", durable=True), pieces, float(number))
        for change in (accepted, TasksDone(job, results), JobFinished(job, "done", None, 5.0)):
            machine.apply(Change(1, change))
    return machine


@pytest.mark.slow
def test_old_finished_jobs_are_no_work_for_the_garbage_collector_and_are_read_as_before(
    monkeypatch,
):
    monkeypatch.setattr(stored_jobs, "_RECENT", 10)
    finished(20)
    gc.collect()
    before = len(gc.get_objects())
    machine = finished(500)
    gc.collect()
    assert len(gc.get_objects()) - before < 500
    for table in (machine.table, restored(list(machine.snapshot_parts())).table):
        assert [unpack(job.results[0].results) for job in table.jobs.values()] == [
            [-number] for number in range(500)
        ]
        assert (table.jobs["job 3"].status, list(table.jobs["job 3"].done)) == ("done", [(0, 1)])
