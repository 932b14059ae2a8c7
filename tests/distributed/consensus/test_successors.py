"""Whom a leader chooses when it gives up the leadership without a target."""

import asyncio

import pytest

from holon_actors import OutcomeUnknown
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import SMALL, SimGroup

pytestmark = pytest.mark.slow


async def lose_first_follower(sim):
    """Return an idle group, its leader, and the name of a dead member that has the whole log."""
    members = SimGroup(sim, "abcde")
    await eventually(lambda: members.leader, within=10)
    await asyncio.sleep(1)
    dead_name = min(set(members.groups) - {members.leader})
    sim.crash(dead_name)
    await asyncio.sleep(3)
    return members, members.groups[members.leader], dead_name


@pytest.mark.parametrize("way", ["transfer_leadership", "close"])
@pytest.mark.parametrize("delay_s", [0.0, 0.1, 0.2, 0.3, 0.4])
def test_a_living_member_takes_over_without_an_election_timeout(way, delay_s):
    async def scenario(sim):
        members, leader, _ = await lose_first_follower(sim)
        await asyncio.sleep(delay_s)  # The leader checks its quorum at one of these moments.
        started_at = sim.time()
        await getattr(leader, way)()
        await eventually(lambda: members.leader not in (None, leader.node_id), within=10)
        assert sim.time() - started_at < SMALL.election_s / 2

    Simulation(1).run(scenario)


def test_the_error_of_a_failed_transfer_has_the_time_that_it_took():
    async def scenario(sim):
        _, leader, dead_name = await lose_first_follower(sim)
        started_at = sim.time()
        with pytest.raises(OutcomeUnknown) as raised:
            await leader.transfer_leadership(dead_name, timeout=30)
        waited_s = sim.time() - started_at
        assert waited_s < 5
        assert f"after {round(waited_s, 2):g} s" in str(raised.value)

    Simulation(1).run(scenario)
