"""The members of a cluster show their Holon version. `remote/test_versions.py` has real 0.1.0."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

import holon_actors
from holon_actors import ActorSystem
from holon_actors.actors.admin._diagnostics import facts_of
from holon_actors.actors.cluster import Member, MemberEvent, MemberJoined
from holon_actors.actors.cluster.membership import ClusterMessage, Membership
from holon_actors.testing import Simulation, eventually
from tests.actors.cluster.kit import Idle
from tests.support.soak import runs


def versions(system: ActorSystem) -> dict[str, str | None]:
    return {member.name: member.version for member in system.cluster.members}


def start(sim: Simulation, name: str, version: str | None) -> ActorSystem:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("holon_actors.actors.cluster.membership.__version__", version)
        return sim.node(name)


def test_a_member_is_built_matched_and_compared_without_its_version() -> None:
    member = Member("a", None, "alive", 1, "0.2.0")
    assert Member("a", None, "alive", 1).version is None
    assert sorted([member, Member("a", None, "alive", 1)]) == [member, member]
    match member:
        case Member(name, address, state, incarnation):
            assert (name, address, state, incarnation) == ("a", None, "alive", 1)


async def test_a_system_that_does_not_listen_shows_its_version() -> None:
    async with ActorSystem("client", attach=False) as system:
        assert versions(system) == {"client": holon_actors.__version__}
        facts = facts_of(system)
        assert facts["members"][0]["version"] == holon_actors.__version__
        assert facts["packages"]["holon-actors"] == holon_actors.__version__


def test_the_version_of_a_member_known_only_through_gossip_is_there_when_it_joins() -> None:
    async def scenario(sim: Simulation) -> None:
        a, b, c = start(sim, "a", "1.0"), start(sim, "b", "2.0"), start(sim, "c", "3.0")
        sim.network.partition({"a"}, {"c"})
        joined: list[Any] = []
        a.events.subscribe(MemberJoined, joined.append)
        await a.cluster.join(str(b.bind))
        await c.cluster.join(str(b.bind))
        expected = {"a": "1.0", "b": "2.0", "c": "3.0"}
        await eventually(lambda: versions(a) == versions(c) == expected, within=5.0)
        assert [(e.member.name, e.member.version) for e in joined] == [("b", "2.0"), ("c", "3.0")]

    Simulation(1).run(scenario)


@pytest.mark.parametrize("after", ["0.9", "2.0", None])
def test_the_version_changes_when_a_node_restarts_with_another(after: str | None) -> None:
    async def scenario(sim: Simulation) -> None:
        a, b, c = (start(sim, name, "1.0") for name in "abc")
        await b.cluster.join(str(a.bind))
        await c.cluster.join(str(a.bind))
        sim.crash("b")
        await asyncio.sleep(1)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("holon_actors.actors.cluster.membership.__version__", after)
            sim.restart("b")
            b = sim.node("b")
        await b.cluster.join(str(a.bind))
        expected = {"a": "1.0", "b": after, "c": "1.0"}
        await eventually(lambda: all(versions(s) == expected for s in (a, b, c)), within=5.0)

    Simulation(1).run(scenario)


def test_a_member_keeps_its_version_when_it_leaves_and_rejoins() -> None:
    async def scenario(sim: Simulation) -> None:
        a, b = start(sim, "a", "1.0"), start(sim, "b", "2.0")
        events: list[Any] = []
        a.events.subscribe(MemberEvent, events.append)
        await b.cluster.join(str(a.bind))
        await b.cluster.leave()
        await b.cluster.join(str(a.bind))
        await eventually(lambda: len(events) == 3, within=5.0)
        assert {event.member.version for event in events} == {"2.0"}

    Simulation(1).run(scenario)


@pytest.mark.parametrize("seed", range(runs(5, quick=1)))
def test_versions_spread_although_the_seed_drops_them_as_the_first_release_does(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    take = Membership._take

    def take_as_released(self: Membership, packed: ClusterMessage, sender: Any) -> None:
        take(self, ClusterMessage(packed.body) if self._system.name == "old" else packed, sender)

    async def scenario(sim: Simulation) -> None:
        old = start(sim, "old", None)
        systems = [start(sim, name, f"1.{name}") for name in "abcd"]
        for system in systems:
            await system.cluster.join(str(old.bind))
        expected = {"old": None} | {name: f"1.{name}" for name in "abcd"}
        await eventually(lambda: all(versions(s) == expected for s in systems), within=5.0)
        assert set(versions(old).values()) == {None}
        cores: list[Any] = [system.cluster._membership._core for system in (old, *systems)]
        await eventually(lambda: len({core.digest for core in cores}) == 1, within=5.0)

    monkeypatch.setattr(Membership, "_take", take_as_released)
    Simulation(seed).run(scenario)


def test_the_fingerprint_of_a_run_does_not_depend_on_the_version() -> None:
    def fingerprint(version: str) -> str:
        async def scenario(sim: Simulation) -> None:
            a, b = start(sim, "a", version), start(sim, "b", version)
            a.events.subscribe(MemberEvent, a.spawn(Idle).tell)
            await b.cluster.join(str(a.bind))

        simulation = Simulation(1)
        simulation.run(scenario)
        return simulation.trace.fingerprint()

    assert fingerprint("1.0") == fingerprint("2.0")
