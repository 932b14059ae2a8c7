"""The member actor: long backlogs, large snapshots, idle commits and disks that hang."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from holon_actors.distributed.consensus import OutcomeUnknown, RaftClient, RaftSettings
from holon_actors.distributed.consensus.core.messages import AppendRequest
from holon_actors.distributed.consensus.member import snapshotting as slicing
from holon_actors.distributed.consensus.member.commit_idle import CommitIdleTimer
from holon_actors.distributed.consensus.member.disk_watch import DiskWatch
from holon_actors.distributed.consensus.member.log_writer import LogWriter
from holon_actors.distributed.consensus.member.peer_transport import PeerTransport
from holon_actors.distributed.consensus.member.pending_calls import PendingCalls
from holon_actors.testing import DiskProfile, LinkProfile, Simulation, eventually
from holon_actors.testing.delays import Constant
from tests.distributed.consensus.kit import SMALL, Registers, SimGroup, with_core
from tests.support.soak import SOAK, runs

ENTRIES = 600
PARTS = 40


def one_at_a_time(**changes: Any) -> RaftSettings:
    """Settings with one log entry per command and without snapshots."""
    settings = RaftSettings(batch_bytes=1, batches_max=ENTRIES, snapshot_entries=10 * ENTRIES)
    return replace(settings, **changes)


class Iterations(Registers):
    """Counts the iterations of the event loop in which commands were applied."""

    def __init__(self) -> None:
        super().__init__()
        self.iteration = 0
        self.seen: set[int] = set()

    def apply(self, command: Any) -> Any:
        if not self.seen:
            self.count()
        self.seen.add(self.iteration)
        return super().apply(command)

    def count(self) -> None:
        self.iteration += 1
        if self.iteration < 2 * ENTRIES:
            asyncio.get_running_loop().call_soon(self.count)


@pytest.mark.slow
def test_a_long_log_is_applied_in_slices_between_other_work() -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim, "a", machine=Iterations, settings=one_at_a_time(apply_slice=1))
        await eventually(lambda: group.leader, within=30)
        async with group.client() as client:
            await asyncio.gather(
                *(client.propose(["put", "x", n], timeout=60) for n in range(ENTRIES))
            )
            sim.crash("a")
            sim.restart("a")
            assert await client.read("applied", timeout=60) == ENTRIES
        machine = group.groups["a"]._machine
        assert isinstance(machine, Iterations)
        assert len(machine.seen) > ENTRIES / 2

    Simulation(seed=1).run(scenario)


class InSteps(Registers):
    """A state machine that is restored step by step, and must not be queried meanwhile."""

    restoring = False
    steps = 0

    def apply(self, command: Any) -> Any:
        assert not self.restoring
        return super().apply(command)

    def query(self, request: Any) -> Any:
        assert not self.restoring
        return super().query(request)

    def deadline(self) -> float | None:
        assert not self.restoring
        return None

    def advance(self, now: float) -> None:
        assert not self.restoring

    def snapshot_parts(self) -> Iterator[Any]:
        assert not self.restoring
        return iter([[self.applied, dict(self.items)]] * PARTS)

    def restore_parts(self, parts: Iterator[Any]) -> Iterator[None]:
        self.restoring = True
        for part in parts:
            self.items = {}
            yield
            self.steps += 1
            self.restore(part)
        self.restoring = False


@pytest.mark.slow
def test_a_snapshot_is_restored_in_steps_between_other_work(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pause = asyncio.sleep

    async def long_pause(delay: float, result: Any = None) -> Any:
        # So that what the others send comes between the steps.
        return await pause(delay or 0.02, result)

    monkeypatch.setattr(asyncio, "sleep", long_pause)
    monkeypatch.setattr(slicing, "_STEPS_MAX", 1)

    async def scenario(sim: Simulation) -> None:
        settings = with_core(RaftSettings(snapshot_entries=20), trailing_entries=2)
        group = SimGroup(sim, "abc", machine=InSteps, settings=settings)
        group.join("d")
        async with group.client() as client, asyncio.timeout(120):
            for number in range(30):
                await client.propose(["append", "x", number], timeout=30)
            leader = group.leader
            assert leader is not None
            await group.groups[leader].snapshot(timeout=30)
            adding = asyncio.ensure_future(group.groups[leader].add("d", "sim://d"))
            number = 30
            while not adding.done():
                await client.propose(["append", "x", number], timeout=30)
                number += 1
            await adding
            await eventually(lambda: group.alike, within=30)
            assert await client.read("x", timeout=30) == list(range(number))
        machine = group.groups["d"]._machine
        assert isinstance(machine, InSteps)
        assert machine.steps >= PARTS

    for seed in range(runs(3, quick=1)):
        Simulation(seed=seed).run(scenario)


def test_a_leader_sends_its_entries_before_it_writes_them(monkeypatch: pytest.MonkeyPatch) -> None:
    did: list[str] = []

    def note(cls: type, name: str, is_entries: Callable[[Any], bool]) -> None:
        real = getattr(cls, name)

        def noting(self: Any, what: Any) -> None:
            if is_entries(what):
                did.append(name)
            real(self, what)

        monkeypatch.setattr(cls, name, noting)

    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim, "abc")
        await eventually(lambda: group.leader, within=30)
        async with group.client() as client:
            await client.propose(["put", "x", 0], timeout=30)
            note(LogWriter, "write", lambda record: bool(record.entries))
            note(
                PeerTransport,
                "send",
                lambda sent: any(isinstance(m, AppendRequest) and m.entries for m in sent),
            )
            await client.propose(["put", "x", 1], timeout=30)
        assert did[:2] == ["send", "write"]

    Simulation(seed=1).run(scenario)


# --- commit idle ---


class Timers:
    """An event loop whose timers fire when the test calls them."""

    def __init__(self) -> None:
        self.set: list[Callable[[], None]] = []

    def call_later(self, delay: float, callback: Callable[[], None]) -> Timers:
        self.set.append(callback)
        return self

    def cancel(self) -> None:
        self.set.clear()

    def go_off(self) -> None:
        timers, self.set = self.set, []
        for callback in timers:
            callback()


def commit_idle() -> tuple[Timers, CommitIdleTimer, list[Any]]:
    timers, told = Timers(), []
    return timers, CommitIdleTimer(timers, lambda: told.append(None)), told  # type: ignore[arg-type]


def test_it_is_told_once_when_no_commit_follows() -> None:
    timers, commits, told = commit_idle()
    commits.committed()
    commits.committed()
    timers.go_off()
    assert not told
    timers.go_off()
    assert len(told) == 1
    assert not timers.set
    commits.committed()
    timers.go_off()
    assert len(told) == 2


def test_a_member_that_is_gone_is_told_nothing() -> None:
    timers, commits, told = commit_idle()
    commits.committed()
    commits.close()
    timers.go_off()
    assert not told


@pytest.mark.parametrize("far_s", [0.0, 0.1])
def test_all_members_apply_the_last_command_long_before_the_next_heartbeat(far_s: float) -> None:
    """Also a distant follower, which gets the command after the others have gone on."""

    async def scenario(sim: Simulation) -> None:
        settings = with_core(SMALL, heartbeat_ticks=50, election_ticks=100)
        group = SimGroup(sim, settings=settings)
        await eventually(lambda: group.leader, within=100)
        leader = group.leader
        far = next(name for name in group.members if name != leader)
        sim.network.set_link(leader, far, LinkProfile(delay=Constant(far_s)))
        async with group.client() as client:
            await client.propose(["put", "k", 1], timeout=60.0)
            for number in range(5):
                await client.propose(["put", "k", number], timeout=60.0)
                await eventually(lambda: group.alike, within=1.0)

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


# --- disk watch ---


ELECTION_S = SMALL.election_s


async def led(sim: Simulation, client: RaftClient, group: SimGroup) -> str:
    await client.propose(["put", "x", 0], timeout=30)
    await eventually(lambda: group.alike, within=30)
    assert group.leader is not None
    return group.leader


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(runs(10, quick=1)))
def test_clients_go_on_with_the_others_when_the_disk_of_the_leader_hangs(seed: int) -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim, settings=with_core(SMALL, lease_reads=True))
        async with group.client() as client, asyncio.timeout(200):
            leader = await led(sim, client, group)
            disk = sim.disk(leader)
            working, disk.profile = disk.profile, DiskProfile(sync=Constant(60.0 if SOAK else 15.0))
            began = sim.time()
            calls = [client.propose(["append", "log", n], timeout=30) for n in range(20)]
            await asyncio.gather(*calls, client.read("x", timeout=30, lease=True))
            assert sim.time() - began < 5 * ELECTION_S
            assert group.leader != leader
            assert sorted(await client.read("log", timeout=1)) == [*range(20)]
            status = group.groups[leader].status()
            assert (status.role, status.waiting) == ("follower", 0)
            await asyncio.sleep(30 if SOAK else 5)
            assert group.leader != leader
            disk.profile = working
            await asyncio.sleep(30 if SOAK else 5)
            await eventually(lambda: group.alike, within=30)

    Simulation(seed=seed).run(scenario)


@pytest.mark.slow
def test_a_slow_disk_deposes_nobody() -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim)
        async with group.client() as client, asyncio.timeout(200):
            leader = await led(sim, client, group)
            term = group.groups[leader].status().term
            sim.disk(leader).profile = DiskProfile(sync=Constant(1.5 * ELECTION_S))
            for number in range(10):
                await client.propose(["put", "x", number], timeout=30)
            assert group.groups[leader].status().term == term
            assert group.leader == leader

    Simulation(seed=1).run(scenario)


def test_a_client_of_a_follower_whose_disk_hangs_goes_on_with_the_others() -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim)
        async with group.client() as client, asyncio.timeout(200):
            leader = await led(sim, client, group)
            follower = next(name for name in group.members if name != leader)
            sim.disk(follower).profile = DiskProfile(sync=Constant(1_000.0))
            await client.propose(["put", "x", 1], timeout=30)
            await asyncio.sleep(3 * ELECTION_S)
            member = group.groups[follower]
            assert await member.propose(["append", "y", 1], timeout=10) == [1]
            assert await member.read("y", timeout=10) == [1]
            sim.crash(leader)
            await client.propose(["put", "x", 2], timeout=1.0)

    with pytest.raises(OutcomeUnknown):  # the disks of two of three do not answer
        Simulation(seed=1).run(scenario)


def test_a_sole_member_waits_for_its_disk_and_goes_on_reading() -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim, "a")
        async with group.client() as client, asyncio.timeout(200):
            await led(sim, client, group)
            disk = sim.disk("a")
            working, disk.profile = disk.profile, DiskProfile(sync=Constant(60.0 if SOAK else 15.0))
            writing = asyncio.ensure_future(client.propose(["append", "y", 1], timeout=100))
            await asyncio.sleep(10)
            disk.profile = working
            assert group.leader == "a"
            assert await client.read("x", timeout=1) == 0
            assert await writing == [1]

    Simulation(seed=1).run(scenario)


def test_the_log_says_once_that_the_disk_hangs_and_once_that_it_answers(
    caplog: pytest.LogCaptureFixture,
) -> None:
    core = SimpleNamespace(disk_waited=0, disk_hangs=False)
    member_state: Any = SimpleNamespace(core=core, settings=SMALL, leads=True)
    reads: Any = None
    log = logging.LoggerAdapter(logging.getLogger(__name__))
    watch = DiskWatch(member_state, PendingCalls(), reads, log)
    for core.disk_waited in (0, 19, 20, 21, 90, 0, 1):
        watch.tick()
    assert caplog.messages == [
        "its disk has stored nothing for 2.0 s",
        "its disk is storing records again",
    ]
