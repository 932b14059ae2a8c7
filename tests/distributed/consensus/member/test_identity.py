"""Members of two groups never mix, whatever the groups and the members are called."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import pytest

from holon_actors.distributed.consensus import (
    ChangeRefused,
    MessageRefused,
    RaftError,
    RaftGroup,
)
from holon_actors.distributed.consensus.apply.entry_codec import CommandPacker
from holon_actors.distributed.consensus.apply.outcomes import EXPIRED, Refusal
from holon_actors.distributed.consensus.core.effects import Record
from holon_actors.distributed.consensus.core.messages import Heartbeat
from holon_actors.distributed.consensus.member.bootstrap import first_configuration, take_state
from holon_actors.distributed.consensus.member.identity import founding_id
from holon_actors.distributed.consensus.storage import LogStore
from holon_actors.distributed.consensus.wire.peer_messages import Blobs, encode
from holon_actors.distributed.consensus.wire.requests import Submit
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import SMALL, Registers
from tests.support.soak import runs


def at(names: str, port: int = 7501) -> dict[str, str]:
    return {name: f"tcp://{name}:{port}" for name in names}


def test_founders_find_the_same_id_and_others_another_one() -> None:
    rng = random.Random(1)
    ids = {
        founding_id("orders", at("abc"), rng),
        founding_id("stock", at("abc"), rng),
        founding_id("orders", at("abd"), rng),
        founding_id("orders", at("ab"), rng),
        founding_id("orders", at("abc") | at("a", 7502), rng),
    }
    assert founding_id("orders", at("cab"), rng) in ids
    assert len(ids) == 5
    assert all(0 < each < 2**63 for each in ids)


def test_a_group_that_one_founds_alone_is_like_no_other_of_that_name() -> None:
    rng = random.Random(1)
    assert founding_id("orders", at("a"), rng) != founding_id("orders", at("a"), rng)


def test_a_founder_that_was_given_a_wrong_address_says_so_and_goes_on_when_it_is_mended() -> None:
    async def scenario(sim: Simulation) -> None:
        group = [member(sim, name, "abc") for name in "ac"]
        wrong = RaftGroup(
            "b",
            {"a": "sim://a", "b": "sim://b", "c": "sim://sea"},
            Registers(),
            system=sim.node("b"),
            disk=sim.disk("b"),
            settings=SMALL,
        )
        await asyncio.gather(*(each.start() for each in [wrong, *group]))
        await eventually(lambda: wrong.status().stopped, within=30)
        assert "'c at sim://sea'" in wrong.status().stopped
        assert "'c at sim://c'" in wrong.status().stopped
        await asyncio.gather(*(each.close() for each in [wrong, *group]))
        group = [member(sim, name, "abc") for name in "bc"]
        await asyncio.gather(*(each.start() for each in group))
        await group[0].propose(["put", "x", 1], timeout=30.0)
        assert await group[1].read("x", timeout=30.0) == 1

    for seed in range(runs(10, quick=1)):
        Simulation(seed).run(scenario)


def test_who_founds_another_group_after_all_does_not_vote_twice_in_a_term() -> None:
    async def scenario(sim: Simulation) -> None:
        store = await LogStore.open(sim.disk("a"), "a")
        rng = random.Random(1)
        first, other = (first_configuration(at(names), join=False) for names in ("abc", "abd"))
        for configuration, term in ((first, 0), (other, 8), (other, 8), (first, 9)):
            member_state = await take_state(
                store, "raft", "a", "sim://a", configuration, Registers(), SMALL, rng, 0.0
            )
            status = member_state.core.status()
            assert (status.term, status.vote, member_state.configuration) == (
                term,
                None,
                configuration,
            )
            if not term:
                member_state.log.append(Record(1, 7, "b", 0))
            await store.close()
            store = await LogStore.open(sim.disk("a").reopen(), "a")
        await store.close()

    Simulation(1).run(scenario)


def member(sim: Simulation, name: str, members: str, node: str = "", **options: Any) -> RaftGroup:
    """A member whose node may have another name than the member."""
    return RaftGroup(
        name,
        {each: f"sim://{node or each}" for each in members},
        Registers(),
        system=sim.node(node or name),
        disk=sim.disk(node or name),
        settings=SMALL,
        **options,
    )


def reasons(watch: Any) -> str:
    return "\n".join(event.reason for event in watch._unread if type(event) is MessageRefused)


@pytest.mark.slow
@pytest.mark.parametrize("restarted", [False, True])
def test_a_member_that_began_a_group_alone_keeps_it_when_another_one_adds_it(
    restarted: bool,
) -> None:
    async def scenario(sim: Simulation) -> None:
        alone = member(sim, "d", "d")
        await alone.start()
        await alone.propose(["put", "x", "alone"], timeout=30.0)
        if restarted:  # it knows no leader of its term
            await alone.close()
            alone = member(sim, "d", "d")
            await alone.start()
        group = [member(sim, name, "abc") for name in "abc"]
        await asyncio.gather(*(each.start() for each in group))
        for _ in range(3):
            await group[0].propose(["put", "x", "group"], timeout=30.0)
        leader = next(each for each in group if each.status().leads)
        async with leader.watch() as here, alone.watch() as there:
            with pytest.raises(ChangeRefused, match="not-caught-up"):
                await leader.add("d", "sim://d")
            assert "another group, with the members ['d at sim://d']" in reasons(here)
            assert "another group" in reasons(there)
        assert await alone.read("x", timeout=30.0) == "alone"
        assert await leader.read("x", timeout=30.0) == "group"
        assert alone.members == {"d": "sim://d"}

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


def test_two_groups_with_a_name_in_common_never_mix() -> None:
    """Each group has added the founder of the other one as a member."""

    async def scenario(sim: Simulation) -> None:
        one, other = member(sim, "a", "a"), member(sim, "b", "b")
        await asyncio.gather(one.start(), other.start())
        assert one.status().group_id != other.status().group_id
        await asyncio.gather(
            one.add("b", "sim://b", learner=True), other.add("a", "sim://a", learner=True)
        )
        await asyncio.gather(
            *(group.propose(["put", "x", group.node_id], timeout=30.0) for group in (one, other))
        )
        await eventually(lambda: one.status().refused and other.status().refused, within=30)
        for group in (one, other):
            assert await group.read("x", timeout=30.0) == group.node_id
            assert group.status().leads

    for seed in range(runs(10, quick=1)):
        Simulation(seed).run(scenario)


@pytest.mark.slow
def test_a_member_that_joins_keeps_the_group_that_spoke_to_it_first() -> None:
    async def scenario(sim: Simulation) -> None:
        one, other = member(sim, "a", "a"), member(sim, "b", "b")
        joins = member(sim, "d", "d", join=True)
        await asyncio.gather(one.start(), other.start(), joins.start())
        assert joins.status().group_id == "0" * 16
        await one.add("d", "sim://d")
        found = joins.status().group_id
        assert found == one.status().group_id
        await joins.close()
        joins = member(sim, "d", "d", join=True)
        await joins.start()
        assert joins.status().group_id == found
        with pytest.raises(ChangeRefused, match="not-caught-up"):
            await other.add("d", "sim://d")
        await one.propose(["put", "x", "one"], timeout=30.0)
        assert await joins.read("x", timeout=30.0) == "one"

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


async def ask(sim: Simulation, client: Any, stays: RaftGroup, group: dict[str, RaftGroup]) -> None:
    """The client is answered by its group, and gets no answer once only the foreign member runs."""
    assert await client.read("x", timeout=30.0) == "group"
    for name in group.keys() - {stays.node_id}:
        sim.crash(name)
    for _ in range(3):
        with pytest.raises(RaftError):
            await client.propose(["put", "x", "lost"], timeout=5.0)
        with pytest.raises(RaftError):
            await client.read("x", timeout=5.0)


@pytest.mark.slow
@pytest.mark.parametrize("asked_by", ["a member", "a client"])
def test_no_client_is_answered_by_another_group_whose_member_was_added(asked_by: str) -> None:
    """The client ignores the foreign member even while its own group cannot answer."""

    async def scenario(sim: Simulation) -> None:
        alone = member(sim, "d", "d")
        group = {name: member(sim, name, "abc") for name in "abc"}
        await asyncio.gather(alone.start(), *(each.start() for each in group.values()))
        await group["a"].propose(["put", "x", "group"], timeout=30.0)
        with pytest.raises(ChangeRefused, match="not-caught-up"):
            await group["a"].add("d", "sim://d")
        stays = next(each for each in group.values() if not each.status().leads)
        await eventually(lambda: "d" in stays.members)
        if asked_by == "a member":
            await ask(sim, stays, stays, group)
        else:
            address = {stays.node_id: f"sim://{stays.node_id}"}
            system = sim.node("client")
            async with RaftGroup.client(address, settings=SMALL, system=system) as client:
                await ask(sim, client, stays, group)
        assert await alone.read("applied", timeout=30.0) == 0

    for seed in range(runs(3, quick=1)):
        Simulation(seed).run(scenario)


@pytest.mark.slow
def test_no_client_is_answered_by_a_voter_that_has_lost_its_disk_and_begun_a_group_alone() -> None:
    async def scenario(sim: Simulation) -> None:
        group = {name: member(sim, name, "abc") for name in "abc"}
        await asyncio.gather(*(each.start() for each in group.values()))
        await group["a"].propose(["put", "x", "group"], timeout=30.0)
        await group["c"].close()
        alone = RaftGroup(
            "c",
            {"c": "sim://c"},
            Registers(),
            system=sim.node("c"),
            disk=sim.disk("another"),
            settings=SMALL,
        )
        await alone.start()
        async with RaftGroup.client(
            {"a": "sim://a"}, settings=SMALL, system=sim.node("client")
        ) as client:
            assert await client.read("x", timeout=30.0) == "group"
            sim.crash("b")
            for asker in (client, group["a"]):
                for _ in range(3):
                    with pytest.raises(RaftError):
                        await asker.propose(["put", "x", "lost"], timeout=5.0)
                    with pytest.raises(RaftError):
                        await asker.read("x", timeout=5.0)
        assert await alone.read("applied", timeout=30.0) == 0

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


def test_a_session_of_another_group_is_not_taken_for_one_of_the_same_number() -> None:
    async def scenario(sim: Simulation) -> None:
        one = member(sim, "a", "a")
        await one.start()
        await one.propose(["put", "x", 1], timeout=30.0)
        session = one._open_calls._commands.session
        body = CommandPacker(100)
        body.add(99, ["put", "x", 2])
        for group_id, outcome in (
            (77, Refusal(EXPIRED, "", False)),
            (one._member_state.log.group_id, None),
        ):
            answers = await one._ref.ask(Submit(session, 99, [], body.data(), group_id))
            assert answers.outcomes == [outcome]
        assert await one.read("x", timeout=30.0) == 2

    Simulation(1).run(scenario)


def test_what_is_meant_for_another_member_does_not_say_which_group_to_join() -> None:
    async def scenario(sim: Simulation) -> None:
        one, joins = member(sim, "a", "a"), member(sim, "d", "d", join=True)
        await asyncio.gather(one.start(), joins.start())
        for_another = Heartbeat("a", "x", 1, 0, 1)
        joins._ref.tell(encode(99, for_another, Blobs()), one._ref)
        await eventually(lambda: joins.status().refused)
        await one.add("d", "sim://d")
        assert joins.status().group_id == one.status().group_id

    Simulation(1).run(scenario)


def test_who_was_cut_off_while_it_founded_a_group_can_still_join_another() -> None:
    async def scenario(sim: Simulation) -> None:
        store = await LogStore.open(sim.disk("d"), "d")
        store.log("raft").belong_to(99)  # durable, but not what follows on it
        await store.close()
        one, joins = member(sim, "a", "a"), member(sim, "d", "d", join=True)
        await asyncio.gather(one.start(), joins.start())
        await one.add("d", "sim://d")
        assert joins.status().group_id == one.status().group_id

    Simulation(1).run(scenario)


def test_a_founder_whose_start_with_other_members_was_cut_off_finds_the_id_of_the_right_ones() -> (
    None
):
    async def scenario(sim: Simulation) -> None:
        late = member(sim, "c", "abc")
        await late.start()
        await late.close()
        store = await LogStore.open(sim.disk("c").reopen(), "c")
        store.log("raft").belong_to(99)  # durable, but not who they were
        await store.close()
        group = [member(sim, name, "abc") for name in "abc"]
        await asyncio.gather(*(each.start() for each in group))
        assert await group[2].propose(["put", "x", 1], timeout=30.0) is None
        assert len({each.status().group_id for each in group}) == 1

    Simulation(1).run(scenario)


def test_who_joins_asks_its_own_group_whoever_has_answered_it_before() -> None:
    async def scenario(sim: Simulation) -> None:
        one, other = member(sim, "a", "a"), member(sim, "b", "b")
        await asyncio.gather(one.start(), other.start())
        await one.propose(["put", "x", "one"], timeout=30.0)
        await other.propose(["put", "x", "other"], timeout=30.0)
        joins = RaftGroup(
            "d",
            {"b": "sim://b", "d": "sim://d"},  # where another group is by now
            Registers(),
            system=sim.node("d"),
            disk=sim.disk("d"),
            settings=SMALL,
            join=True,
        )
        await joins.start()
        assert await joins.read("x", timeout=30.0) == "other"
        await one.add("d", "sim://d", timeout=30.0)
        assert await joins.read("x", timeout=30.0) == "one"

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)
