"""The other members know which member has lost its folder, through restarts and elections."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any

import pytest

from holon_actors.distributed.consensus import LogLost, RaftGroup
from holon_actors.distributed.consensus.core.messages import VoteRequest
from holon_actors.distributed.consensus.storage import LogStore
from holon_actors.distributed.consensus.wire.peer_messages import Blobs, MemberHandshake, encode
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import SMALL, Registers
from tests.support.soak import runs

MEMBERS = {name: f"sim://{name}" for name in "abc"}


async def start(
    sim: Simulation,
    names: Iterable[str],
    emptied: str = "",
    members: Mapping[str, str] = MEMBERS,
    **options: Any,
) -> dict[str, RaftGroup]:
    """Start members with their old folders, or with empty ones."""
    group = {}
    for name in names:
        disk = sim.disk(f"another of {name}" if name in emptied else name).reopen()
        system = sim.node(name)
        group[name] = RaftGroup(
            name, members, Registers(), system=system, disk=disk, settings=SMALL, **options
        )
    await asyncio.gather(*(member.start() for member in group.values()))
    return group


async def close(members: Iterable[RaftGroup]) -> None:
    await asyncio.gather(*(member.close() for member in members))


async def acquainted(sim: Simulation, group: dict[str, RaftGroup]) -> None:
    """Write an entry, and wait until all members know the folder ids of the others."""
    await group["a"].propose(["put", "x", "old"], timeout=30.0)
    await eventually(lambda: all(len(m._member_state.log.established) == 2 for m in group.values()))


@pytest.mark.parametrize("lost", ["the leader", "a follower"])
@pytest.mark.parametrize("all_restarted", [False, True])
def test_a_member_that_comes_back_with_an_empty_folder_is_stopped(
    lost: str, all_restarted: bool
) -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        await acquainted(sim, group)
        leads = lost == "the leader"
        name = next(each for each in "abc" if group[each].status().leads is leads)
        others = group.keys() - {name} if all_restarted else ()
        await close([group[name], *(group[other] for other in sorted(others))])
        group |= await start(sim, sorted({name, *others}), emptied=name)
        await eventually(lambda: group[name].status().stopped)
        assert "has lost its log" in group[name].status().stopped
        assert group[name].status().last_index == 0
        other = group["b" if name == "a" else "a"]
        assert await other.read("x", timeout=30.0) == "old"

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


@pytest.mark.slow
def test_one_that_kept_its_folder_while_most_began_anew_stops_and_they_go_on() -> None:
    """The old log and the new one have the same group id and terms, and could be confused."""

    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        await acquainted(sim, group)
        await close(group.values())
        anew = await start(sim, "bc", emptied="bc")
        await anew["b"].propose(["put", "x", "new"], timeout=30.0)
        await asyncio.sleep(5.0)
        (old,) = (await start(sim, "a")).values()
        await eventually(lambda: old.status().stopped, within=60)
        assert "restarted with empty" in old.status().stopped
        assert await anew["c"].read("x", timeout=30.0) == "new"

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


def test_those_that_begin_anew_stop_when_one_is_there_that_kept_its_folder() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        await acquainted(sim, group)
        await close(group.values())
        group = await start(sim, "abc", emptied="bc")
        await eventually(lambda: all(group[name].status().stopped for name in "bc"))
        assert not group["a"].status().stopped

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


def test_members_that_were_started_with_wrong_folders_once_are_welcome_with_their_own() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        await acquainted(sim, group)
        await close([group["b"], group["c"]])
        wrong = await start(sim, "bc", emptied="bc")
        await eventually(lambda: all(member.status().stopped for member in wrong.values()))
        await close(wrong.values())
        group |= await start(sim, "bc")
        await group["b"].propose(["put", "x", "new"], timeout=30.0)
        await asyncio.sleep(5.0)
        assert not any(member.status().stopped for member in group.values())

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


def test_a_member_that_was_removed_may_join_with_an_empty_folder_under_its_old_name() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        await acquainted(sim, group)
        await group["a"].remove("c", timeout=30.0)
        await group["c"].close()
        group |= await start(sim, "c", emptied="c", join=True)
        await group["a"].add("c", MEMBERS["c"], timeout=30.0)
        await asyncio.sleep(5.0)
        assert await group["c"].read("x", timeout=30.0) == "old"
        assert not any(member.status().stopped for member in group.values())

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


def test_a_founder_that_comes_late_is_let_in() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "ab")
        await group["a"].propose(["put", "x", 1], timeout=30.0)
        await asyncio.sleep(5.0)
        group |= await start(sim, "c")
        await acquainted(sim, group)
        assert await group["c"].read("x", timeout=30.0) == "old"

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


def test_who_is_known_is_in_the_log() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        await acquainted(sim, group)
        await close(group.values())
        store = await LogStore.open(sim.disk("a").reopen(), "a")
        assert sorted(store.log("raft").established) == ["b", "c"]
        await store.close()

    Simulation().run(scenario)


# --- what was committed stays while a minority of folders is lost ---


async def behind(sim: Simulation, group: dict[str, RaftGroup], lacks: str) -> None:
    """All members but one store "acked", and then all lose power."""
    if group[lacks].status().leads:
        await group["a" if lacks != "a" else "b"].transfer_leadership(timeout=30.0)
        await eventually(lambda: not group[lacks].status().leads)
    sim.network.isolate(lacks)
    others = [name for name in group if name != lacks]
    await group[others[0]].propose(["put", "x", "acked"], timeout=30.0)
    for name in group:
        sim.crash(name)
    sim.network.heal()
    for name in group:
        sim.restart(name)


@pytest.mark.slow
def test_who_has_answered_a_greeting_remembers_it_when_the_power_fails() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        await acquainted(sim, group)
        await asyncio.sleep(5.0)
        await behind(sim, group, lacks="b")
        group = await start(sim, "bc", emptied="c")
        await eventually(lambda: group["c"].status().stopped, within=30)
        group |= await start(sim, "a")
        assert await group["b"].read("x", timeout=30.0) == "acked"

    for seed in range(runs(10, quick=1)):
        Simulation(seed).run(scenario)


@pytest.mark.slow
def test_a_member_that_has_joined_is_found_out_as_well() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "ab")
        await group["a"].propose(["put", "x", "old"], timeout=30.0)
        joins = member_that_joins(sim, "d")
        await joins.start()
        await group["a"].remove("c", timeout=30.0)
        await group["a"].add("d", "sim://d", timeout=30.0)
        await asyncio.sleep(5.0)
        await behind(sim, group | {"d": joins}, lacks="b")
        group = await start(sim, "b")
        emptied = member_that_joins(sim, "d", "another of d")
        await emptied.start()
        await asyncio.sleep(10.0)
        assert group["b"].leader is None
        group |= await start(sim, "a")
        assert await group["b"].read("x", timeout=30.0) == "acked"
        await eventually(lambda: "has lost its log" in emptied.status().stopped)

    for seed in range(runs(10, quick=1)):
        Simulation(seed).run(scenario)


def member_that_joins(sim: Simulation, name: str, disk: str = "") -> RaftGroup:
    return RaftGroup(
        name,
        {name: f"sim://{name}"},
        Registers(),
        system=sim.node(name),
        disk=sim.disk(disk or name).reopen(),
        settings=SMALL,
        join=True,
    )


@pytest.mark.slow
def test_who_has_got_a_snapshot_still_knows_who_had_a_log() -> None:
    """The snapshot may stand for replacements of members, but not of this one."""

    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        await acquainted(sim, group)
        await asyncio.sleep(3.0)
        if not group["a"].status().leads:
            await group["a"].transfer_leadership("a", timeout=30.0)
        sim.crash("b")
        for number in range(60):
            await group["a"].propose(["put", "x", number], timeout=30.0)
        await group["a"].snapshot()
        await group["a"].propose(["put", "x", "acked"], timeout=30.0)
        sim.crash("c")
        sim.restart("b")
        group |= await start(sim, "b")
        await eventually(lambda: group["b"].status().snapshot_index, every=0.0005)
        sim.crash("a")

        sim.restart("c")
        group |= await start(sim, "c", emptied="c")
        await eventually(lambda: group["c"].status().stopped, within=30)
        sim.restart("a")
        group |= await start(sim, "a")
        assert await group["b"].read("x", timeout=30.0) == "acked"

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


def test_nobody_has_a_vote_of_a_member_that_it_has_not_accepted_yet() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "bc")
        b, c = (group[name] for name in "bc")
        sim.pause("b")
        request = VoteRequest("b", "c", 9, 0, 0, False, False)
        c._ref.tell(encode(c._member_state.log.group_id, request, Blobs()), b._ref)
        await asyncio.sleep(0.3)
        assert (c.status().term, c._member_state.core.status().vote) == (0, None)
        sim.resume("b")
        await b.propose(["put", "x", 1], timeout=30.0)

    Simulation(1).run(scenario)


def test_who_was_found_out_does_not_try_again_where_nobody_would_know() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        await acquainted(sim, group)
        await group["c"].close()
        group |= await start(sim, "c", emptied="c")
        await eventually(lambda: group["c"].status().stopped)
        await asyncio.sleep(0.1)
        sim.crash("c")
        sim.restart("c")
        with pytest.raises(LogLost, match="earlier run"):
            await start(sim, "c", emptied="c")

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


# --- one group, begun twice ---


@pytest.mark.slow
def test_two_logs_of_the_same_founders_never_mix() -> None:
    """One founder never ran and one has lost its folder, so these two start a new log."""

    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "ac")
        for number in range(5):
            await group["a"].propose(["put", f"old {number}", number], timeout=30.0)
        for name in group:
            sim.crash(name)  # with all that was on its way to the one that is not there
            sim.restart(name)
        anew = await start(sim, "bc", emptied="c")
        for number in range(sim.draw("commands", 8)):
            await anew["b"].propose(["put", f"new {number}", number], timeout=30.0)
        await asyncio.sleep(5.0)
        (old,) = (await start(sim, "a")).values()
        await eventually(lambda: old.status().stopped, within=30)
        assert "restarted with empty" in old.status().stopped
        await anew["b"].propose(["put", "x", "new"], timeout=30.0)
        assert await anew["c"].read("old 1", timeout=30.0) is None

    for seed in range(runs(20, quick=2)):
        Simulation(seed).run(scenario)


@pytest.mark.slow
def test_one_that_was_cut_off_hears_nobody_of_those_that_have_begun_anew() -> None:
    """The others had accepted this member before they lost their folders."""

    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        for number in range(1 + sim.draw("old", 8)):
            await group["a"].propose(["put", f"old {number}", number], timeout=30.0)
        sim.network.isolate("a")
        for name in "bc":
            sim.crash(name)
            sim.restart(name)
        anew = await start(sim, "bc", emptied="bc")
        for number in range(1 + sim.draw("new", 18)):
            await anew["b"].propose(["put", f"new {number}", number], timeout=30.0)
        sim.always(lambda: len({key[:3] for key in group["a"]._machine.items}) < 2)
        sim.network.heal()
        await eventually(lambda: group["a"].status().stopped, within=30)
        assert not any(member.status().stopped for member in anew.values())

    for seed in range(runs(20, quick=2)):
        Simulation(seed).run(scenario)


# --- a name that comes back ---


@pytest.mark.slow
@pytest.mark.parametrize("commands", [1, 60])  # the one behind gets the log, or a snapshot
def test_who_is_behind_learns_that_a_member_was_replaced_under_its_name(commands: int) -> None:
    async def scenario(sim: Simulation) -> None:
        members = {name: f"sim://{name}" for name in "abcde"}
        group = await start(sim, members, members=members)
        await group["a"].propose(["put", "x", "old"], timeout=30.0)
        await eventually(
            lambda: all(len(m._member_state.log.established) == 4 for m in group.values())
        )
        await group["e"].close()
        await group["a"].remove("c", timeout=30.0)
        await group["c"].close()
        group |= await start(sim, "c", emptied="c", members=members, join=True)
        await group["a"].add("c", "sim://c", timeout=30.0)
        for number in range(commands):
            await group["a"].propose(["put", "x", number], timeout=30.0)

        # They all count now, also who is behind and who was replaced.
        await close([group["a"], group["b"]])
        group |= await start(sim, "e", members=members)
        await group["e"].propose(["put", "x", "new"], timeout=30.0)
        await asyncio.sleep(5.0)
        await group["e"].transfer_leadership("e", timeout=30.0)  # needs the vote of "c"
        await asyncio.sleep(5.0)
        assert await group["c"].read("x", timeout=30.0) == "new"
        assert not any(group[name].status().stopped for name in "cde")

    for seed in range(runs(10, quick=1)):
        Simulation(seed).run(scenario)


@pytest.mark.slow
def test_who_joins_does_not_help_a_founder_that_has_lost_its_folder_to_begin_anew() -> None:
    """No other founder is still a member, so no member that it knows could report the loss."""

    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        await group["a"].propose(["put", "x", "old"], timeout=30.0)
        for new, old in (("d", "a"), ("e", "c")):
            group[new] = member_that_joins(sim, new)
            await group[new].start()
            await group["b"].add(new, f"sim://{new}", timeout=30.0)
            await group["b"].remove(old, timeout=30.0)
            await group[old].close()
        await close([group["b"], group["e"]])
        anew = await start(sim, "b", emptied="b") | await start(sim, "c", emptied="c", join=True)
        await asyncio.sleep(20.0)
        assert not any(member.status().leads for member in anew.values())
        group["e"] = member_that_joins(sim, "e")
        await group["e"].start()
        assert await group["d"].read("x", timeout=30.0) == "old"

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


@pytest.mark.slow
def test_a_leader_that_was_replaced_under_its_name_is_followed_by_who_knew_it_elsewhere() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "abc")
        await acquainted(sim, group)
        joins = member_that_joins(sim, "d")
        await joins.start()
        await group["a"].add("d", "sim://d", timeout=30.0)
        await joins.close()
        await group["a"].remove("c", timeout=30.0)
        await group["c"].close()
        moved = {"c": "sim://away?peer=away"}
        leader = RaftGroup(
            "c",
            moved,
            Registers(),
            system=sim.node("away"),
            disk=sim.disk("away"),
            settings=SMALL,
            join=True,
        )
        await leader.start()
        await group["a"].add("c", moved["c"], timeout=30.0)
        await group["a"].transfer_leadership("c", timeout=30.0)
        await leader.propose(["put", "x", "new"], timeout=30.0)

        back = member_that_joins(sim, "d")
        await back.start()
        await eventually(lambda: back._machine.items.get("x") == "new", within=30)

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


@pytest.mark.slow
def test_a_leader_that_was_frozen_does_not_stop_who_was_replaced_meanwhile() -> None:
    async def scenario(sim: Simulation) -> None:
        members = {name: f"sim://{name}" for name in "abcd"}
        group = await start(sim, members, members=members)
        await group["a"].propose(["put", "x", "old"], timeout=30.0)
        await eventually(
            lambda: all(len(m._member_state.log.established) == 3 for m in group.values())
        )
        if not group["b"].status().leads:
            await group["a"].transfer_leadership("b", timeout=30.0)
        sim.pause("b")
        await group["a"].propose(["put", "x", "by another leader"], timeout=30.0)
        await group["a"].remove("c", timeout=30.0)
        await group["c"].close()
        group |= await start(sim, "c", emptied="c", members=members, join=True)
        await group["a"].propose(["put", "x", "by whoever leads without c"], timeout=30.0)
        await group["a"].add("c", "sim://c", timeout=30.0)
        await asyncio.sleep(sim.draw("frozen on", 30) * 0.1)
        sim.resume("b")
        await asyncio.sleep(10.0)
        assert not group["c"].status().stopped

    for seed in range(runs(30, quick=2)):
        Simulation(seed).run(scenario)


def test_numbers_that_no_folder_has_are_not_written_down() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await start(sim, "ab")
        a, b = group["a"], group["b"]
        for folder_id in (2**70, -1, True):
            greeting = MemberHandshake("b", a._member_state.log.group_id, folder_id, True, 0, False)
            a._ref.tell(greeting, b._ref)
        await a.propose(["put", "x", 1], timeout=30.0)
        await eventually(
            lambda: a._member_state.log.established == {"b": b._member_state.log.folder_id}
        )

    Simulation(1).run(scenario)
