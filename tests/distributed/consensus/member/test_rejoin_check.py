"""A member that comes back with an emptied folder and `join=True`, while nobody leads."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors.distributed.consensus import MemberStopped, RaftGroup
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import SMALL, Registers
from tests.distributed.consensus.member.test_lost_log import group_with_c_following, member

LONG_S = 60 * SMALL.election_s


def joining(sim: Simulation, name: str, names: str) -> RaftGroup:
    """A member with an empty folder and `join=True`."""
    return RaftGroup(
        name,
        {each: f"sim://{each}" for each in names},
        Registers(),
        system=sim.node(name),
        disk=sim.disk(f"empty {name}"),
        settings=SMALL,
        join=True,
    )


def test_a_member_with_an_emptied_folder_that_is_to_join_stops_also_while_nobody_leads() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await group_with_c_following(sim)
        await group["b"].close()
        await group["c"].close()
        await eventually(lambda: group["a"].leader is None)
        back = joining(sim, "c", "abc")
        await back.start()
        async with asyncio.timeout(LONG_S):
            with pytest.raises(MemberStopped, match=r"LogLost.*a recorded that it had a log"):
                await back.serve_forever()

        # The folder is not marked: should the member have been removed, it can be added again.
        again = member("c", sim.node("c"), sim.disk("empty c").reopen(), join=True)
        await again.start()
        await again.close()

    Simulation(3).run(scenario)


@pytest.mark.slow
def test_a_member_that_was_removed_joins_again_whatever_one_says_that_missed_it() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await group_with_c_following(sim)
        await joining(sim, "d", "abcd").start()
        await group["b"].add("d", "sim://d", timeout=LONG_S)
        sim.network.partition(["a"], ["b", "d"])
        await eventually(lambda: group["b"].leader in ("b", "c", "d"), within=LONG_S)
        await group["b"].remove("c", timeout=LONG_S)
        await group["c"].close()

        back = joining(sim, "c", "abcd")
        await back.start()
        await eventually(lambda: back.status().refused > 10, within=LONG_S)  # a wants its vote
        assert not back.status().stopped
        await group["b"].add("c", "sim://c", timeout=LONG_S)
        await back.propose(["put", "x", 2], timeout=LONG_S)
        assert await back.read("x", timeout=LONG_S) == 2

    Simulation(3).run(scenario)


@pytest.mark.slow
def test_a_new_member_does_not_believe_one_that_is_not_in_its_members() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await group_with_c_following(sim)
        await group["b"].close()
        await group["c"].close()
        await eventually(lambda: group["a"].leader is None)
        new = joining(sim, "c", "cx")
        await new.start()
        await eventually(lambda: new.status().refused > 10, within=LONG_S)
        assert not new.status().stopped

    Simulation(3).run(scenario)
