"""A member that leaves notifies all others only if more members may be leaving."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors.actors.cluster.effects import MembershipEffects
from holon_actors.actors.cluster.member_state import MemberState
from holon_actors.actors.cluster.messages import Ack, Gossip, Ping
from holon_actors.actors.cluster.swim import Swim
from holon_actors.testing import Simulation
from tests.actors.cluster.test_cluster_simulated import form, hear, states
from tests.actors.cluster.test_swim import core, meet

OTHERS = list("bcdefgh")


@pytest.fixture
def swim() -> Swim:
    swim = core()
    meet(swim, *OTHERS)
    return swim


def alive(address: str) -> MemberState:
    return MemberState(address, address.upper(), 1_000, voter=True)


def farewells(effects: MembershipEffects) -> dict[str, list[str]]:
    """Return the members whose leave each recipient of a farewell learns of."""
    return {
        address: [member.address for member in message.member_states if member.state == "left"]
        for address, message in effects.send
        if isinstance(message, Gossip)
    }


def test_a_lone_member_notifies_only_three_others(swim: Swim) -> None:
    sent = swim.leave(0.0).send
    assert [type(message) for _, message in sent] == [Ping] * 3
    for address, _ in sent:
        assert swim.receive(address, Ack(0, (alive(address),)), 0.01).send == ()
    assert swim.leave_acknowledged
    assert swim.tick(0.5).send == ()


def test_a_member_passes_on_a_recent_leave_as_it_leaves(swim: Swim) -> None:
    swim.receive("b", Ping(0, (alive("b").ended("left"),)), 0.0)
    assert farewells(swim.leave(0.0)) == {address: ["a", "b"] for address in OTHERS[1:]}


def test_a_reply_of_a_member_that_has_left_causes_one_farewell(swim: Swim) -> None:
    first, second, _ = (address for address, _ in swim.leave(0.0).send)
    effects = swim.receive(first, Ack(0, (alive(first).ended("left"),)), 0.01)
    assert farewells(effects) == {address: ["a"] for address in OTHERS}
    assert swim.receive(second, Ack(0, (alive(second).ended("left"),)), 0.01).send == ()


def test_a_missing_reply_causes_a_farewell_in_each_incarnation(swim: Swim) -> None:
    for now in (0.0, 1.0):
        swim.leave(now)
        assert sorted(farewells(swim.tick(swim.next_wake))) == OTHERS
        swim.join("b", now + 0.5)


@pytest.mark.slow
@pytest.mark.matrix
@pytest.mark.parametrize("gap_s", [0.0, 0.002, 0.05])
def test_the_rest_of_a_cluster_sees_most_systems_leave_at_once(gap_s: float) -> None:
    async def scenario(sim: Simulation) -> None:
        survivor, *leavers = await form(sim, "abcdefghijkl")
        downs = hear([survivor])
        shutdowns = []
        for system in leavers:
            shutdowns.append(asyncio.create_task(system.shutdown()))
            await asyncio.sleep(gap_s)
        await asyncio.gather(*shutdowns)
        await asyncio.sleep(2)
        assert states(survivor) == {"a": "alive"} | dict.fromkeys("bcdefghijkl", "left")
        assert downs == []

    Simulation(0).run(scenario)
