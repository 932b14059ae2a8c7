"""Followers learn of the last commit of a burst."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from holon_actors.distributed.consensus.member.member import CommitIdleTimer
from holon_actors.testing import LinkProfile, Simulation, eventually
from holon_actors.testing.delays import Constant
from tests.distributed.consensus.kit import SMALL, SimGroup, with_core
from tests.support.soak import runs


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
