"""Whoever waits for a member whose disk is full is told so."""

from __future__ import annotations

import errno
from dataclasses import replace

import pytest

from holon_actors.distributed.consensus import (
    MemberStopped,
    OutcomeUnknown,
    RaftClient,
    RaftError,
    RaftGroup,
)
from holon_actors.distributed.consensus.storage import StoreBroken
from holon_actors.storage import DiskFull
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import SMALL, Registers, SimGroup
from tests.support.soak import SOAK

LONG_S = 1_000.0


def fill(sim: Simulation, name: str) -> None:
    disk = sim.disk(name)
    disk.profile = replace(disk.profile, capacity=0)


async def error_of_writing(to: RaftGroup | RaftClient, timeout: float) -> RaftError:
    for number in range(200):  # some room was taken ahead
        try:
            await to.propose(["put", str(number), "x" * 18_000], timeout=timeout)
        except RaftError as error:
            return error
    raise AssertionError("there is still room")


@pytest.mark.parametrize("whose", ["member", "client"])
def test_a_call_under_way_ends_at_once_if_nobody_else_could_answer_it(whose: str) -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim, "a")
        await eventually(lambda: group.leader)
        fill(sim, "a")
        began = sim.time()
        async with group.client() as client:
            error = await error_of_writing(group.groups["a"] if whose == "member" else client, 500)
        assert sim.time() - began < 100
        assert type(error) is OutcomeUnknown
        assert "a:/log-" in str(error)
        assert "No space left on device" in str(error)
        assert isinstance(error.__cause__, MemberStopped)
        assert error.__cause__.errno == errno.ENOSPC

    Simulation(1).run(scenario)


@pytest.mark.slow
def test_a_call_that_nobody_answers_in_time_names_the_full_disk() -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim)
        await eventually(lambda: group.leader)
        for name in group.members:
            fill(sim, name)
        async with group.client() as client:
            error = await error_of_writing(client, 20.0 if SOAK else 5.0)
            assert "No space left on device" in str(error)
            assert isinstance(error.__cause__, MemberStopped)

    Simulation(1).run(scenario)


def test_a_member_that_has_stopped_says_which_error_of_the_disk_it_was() -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim, "a")
        await eventually(lambda: group.leader)
        member = group.groups["a"]
        fill(sim, "a")
        await error_of_writing(member, LONG_S)
        with pytest.raises(MemberStopped, match="No space left on device") as stopped:
            await member.serve_forever()
        assert stopped.value.errno == errno.ENOSPC
        assert isinstance(stopped.value.__cause__, StoreBroken)

    Simulation(1).run(scenario)


def test_a_start_on_a_full_disk_says_so() -> None:
    async def scenario(sim: Simulation) -> None:
        fill(sim, "a")
        group = RaftGroup(
            "a",
            {"a": "sim://a"},
            Registers(),
            system=sim.node("a"),
            disk=sim.disk("a"),
            settings=SMALL,
        )
        with pytest.raises(StoreBroken, match=r"a:/log-.*No space left on device") as broken:
            await group.start()
        assert broken.value.errno == errno.ENOSPC
        assert isinstance(broken.value.__cause__, DiskFull)
        await group.close()

    Simulation(1).run(scenario)
