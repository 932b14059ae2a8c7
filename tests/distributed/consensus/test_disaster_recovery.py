"""A group whose majority is lost for good goes on with what one member has."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path
from typing import Any

import pytest

from holon_actors import ConfigError, InvalidAddress
from holon_actors.distributed.consensus import (
    FolderMismatch,
    ForcedGroup,
    RaftGroup,
    RaftHost,
    force_new_group,
)
from holon_actors.storage import DiskLocked
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import SMALL, Registers
from tests.support.soak import runs

MEMBERS = {name: f"sim://{name}" for name in "abc"}


def member(sim: Simulation, name: str, disk: str = "", **options: Any) -> RaftGroup:
    """Return a member with its own folder, or with the one named by `disk`."""
    members = MEMBERS if name in MEMBERS else {name: f"sim://{name}"}
    return RaftGroup(
        name,
        members,
        Registers(),
        system=sim.node(name),
        disk=sim.disk(disk or name).reopen(),
        settings=SMALL,
        **options,
    )


async def started(*members: RaftGroup) -> list[RaftGroup]:
    await asyncio.gather(*(each.start() for each in members))
    return list(members)


@pytest.mark.slow
@pytest.mark.parametrize("commands", [3, 60])  # in the log alone, and with a snapshot before it
def test_a_survivor_goes_on_alone_with_all_it_has_and_takes_new_members(commands: int) -> None:
    async def scenario(sim: Simulation) -> None:
        group = await started(*(member(sim, name) for name in "abc"))
        for number in range(commands):
            await group[0].propose(["put", f"k{number}", number], timeout=30.0)
        await eventually(lambda: len({each.status().applied_index for each in group}) == 1)
        before = group[1].status()
        await asyncio.gather(*(each.close() for each in group))

        disk, rng = sim.disk("b").reopen(), random.Random(1)
        (forced,) = await force_new_group("b", disk=disk, rng=rng)
        assert forced.last_index >= before.last_index
        assert (forced.group, forced.without) == ("raft", ("a", "c"))

        (survivor,) = await started(member(sim, "b"))
        assert await survivor.read(f"k{commands - 1}", timeout=30.0) == commands - 1
        assert survivor.members == {"b": "sim://b"}
        assert survivor.status().group_id != before.group_id
        # An old name may come again: nobody here knows its old folder.
        new = await started(*(member(sim, n, f"new {n}", join=True) for n in "ad"))
        for each in new:
            await survivor.add(each.node_id, f"sim://{each.node_id}", timeout=30.0)
        await survivor.close()
        await new[0].propose(["put", "after", 1], timeout=30.0)
        assert await new[1].read("k0", timeout=30.0) == 0

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


@pytest.mark.slow
def test_old_members_that_turn_up_after_all_do_not_mix_with_the_new_group() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await started(*(member(sim, name) for name in "abc"))
        await group[0].propose(["put", "x", "old"], timeout=30.0)
        await asyncio.gather(*(each.close() for each in group))
        await force_new_group("a", disk=sim.disk("a").reopen(), rng=random.Random(1))
        survivor, *others = await started(*(member(sim, name) for name in "abc"))
        await survivor.propose(["put", "x", "new"], timeout=30.0)
        await others[0].propose(["put", "y", "old"], timeout=30.0)
        await asyncio.sleep(20.0)
        assert await survivor.read("x", timeout=30.0) == "new"
        assert await others[1].read("x", timeout=30.0) == "old"
        assert await survivor.read("y", timeout=30.0) is None
        assert not any(each.status().stopped for each in (survivor, *others))

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


def test_a_survivor_of_an_unfinished_change_of_members_leads_all_the_same() -> None:
    """Its log ends with a joint configuration, which takes majorities that are gone."""

    async def scenario(sim: Simulation) -> None:
        group = await started(*(member(sim, name) for name in "abc"), member(sim, "d", join=True))
        await group[0].propose(["put", "y", 1], timeout=30.0)
        leader = next(each for each in group if each.status().leads)
        changing = asyncio.create_task(leader.add("d", "sim://d", timeout=30.0))

        def halfway() -> bool:
            status = leader.status()
            return status.joint and status.durable_index == status.last_index

        await eventually(halfway, every=0.0001)
        changing.cancel()
        for name in "abcd":
            sim.crash(name)
        name = leader.node_id
        disk = sim.disk(name).reopen()
        (forced,) = await force_new_group(name, disk=disk, rng=random.Random(1))
        assert "d" in forced.without
        sim.restart(name)
        (survivor,) = await started(member(sim, name))
        await survivor.propose(["put", "x", 1], timeout=30.0)
        assert not survivor.status().joint

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


def test_each_group_of_a_host_begins_anew_or_only_the_one_that_is_meant() -> None:
    async def scenario(sim: Simulation) -> None:
        disk = sim.disk("a")
        async with RaftHost("a", system=sim.node("a"), disk=disk) as host:
            for name in ("orders", "stock"):
                one = RaftGroup("a", {"a": "sim://a"}, Registers(), group=name, host=host)
                async with one as group:
                    await group.propose(["put", "x", name], timeout=30.0)
        rng = random.Random(1)
        (forced,) = await force_new_group("a", disk=disk.reopen(), group="stock", rng=rng)
        assert forced.group == "stock"
        both = await force_new_group("a", disk=disk.reopen(), rng=rng)
        assert [each.group for each in both] == ["orders", "stock"]
        assert both[1].last_index == forced.last_index + 1

    Simulation(1).run(scenario)


def test_an_only_member_may_move_and_is_found_by_those_that_it_adds() -> None:
    async def scenario(sim: Simulation) -> None:
        def at(address: str) -> RaftGroup:
            return RaftGroup(
                "a",
                {"a": f"sim://{address}?peer={address}"},
                Registers(),
                system=sim.node(address),
                disk=sim.disk("a").reopen(),
                settings=SMALL,
            )

        async with at("a") as group:
            await group.propose(["put", "x", 1], timeout=30.0)
        async with at("elsewhere") as group:
            assert group.members == {"a": "sim://elsewhere?peer=elsewhere"}
            (new,) = await started(member(sim, "d", join=True))
            await group.add("d", "sim://d", timeout=30.0)
            assert await new.read("x", timeout=30.0) == 1
            assert new.members == {"a": "sim://elsewhere?peer=elsewhere", "d": "sim://d"}

    Simulation(1).run(scenario)


def test_who_was_removed_can_go_on_if_it_is_said_where() -> None:
    async def scenario(sim: Simulation) -> None:
        group = await started(*(member(sim, name) for name in "abc"))
        await group[0].propose(["put", "x", 1], timeout=30.0)
        await group[0].remove("c", timeout=30.0)
        await eventually(lambda: "c" not in group[2].members, within=30.0)
        await asyncio.gather(*(each.close() for each in group))
        disk, rng = sim.disk("c").reopen(), random.Random(1)
        with pytest.raises(ConfigError, match="address="):
            await force_new_group("c", disk=disk, rng=rng)
        with pytest.raises(InvalidAddress):
            await force_new_group("c", disk=disk.reopen(), rng=rng, address="nowhere")
        await force_new_group("c", disk=disk.reopen(), rng=rng, address="sim://c")
        survivor, new = await started(member(sim, "c"), member(sim, "d", join=True))
        await survivor.add("d", "sim://d", timeout=30.0)
        assert await new.read("x", timeout=30.0) == 1

    Simulation(1).run(scenario)


def test_an_only_member_that_has_moved_more_than_once_is_followed_by_who_reads_all_that() -> None:
    async def scenario(sim: Simulation) -> None:
        for place in ("a", "b", "c"):
            only = RaftGroup(
                "a",
                {"a": f"sim://{place}?peer={place}"},
                Registers(),
                system=sim.node(place),
                disk=sim.disk("a").reopen(),
                settings=SMALL,
            )
            await only.start()
            for number in range(8):  # more than one message has
                await only.propose(["put", "x", number], timeout=30.0)
            if place != "c":
                await only.close()
        (new,) = await started(member(sim, "d", join=True))
        await only.add("d", "sim://d", timeout=30.0)
        assert await new.read("x", timeout=30.0) == 7

    for seed in range(runs(5, quick=1)):
        Simulation(seed).run(scenario)


# --- what is refused ---


def test_a_folder_that_is_not_there_or_has_nothing_is_refused_and_stays_so(
    tmp_path: Path,
) -> None:
    for folder in (tmp_path / "nowhere", tmp_path):
        with pytest.raises(ConfigError, match="no Raft log in"):
            asyncio.run(force_new_group("a", folder))
    assert not list(tmp_path.iterdir())
    with pytest.raises(ConfigError, match="data_dir= is missing"):
        asyncio.run(force_new_group("a"))


async def test_another_member_another_group_and_one_that_runs_are_refused(tmp_path: Path) -> None:
    members = {"a": f"ipc://{tmp_path}/a.sock"}
    async with RaftGroup("a", members, Registers(), tmp_path / "a") as group:
        await group.propose(["put", "x", 1], timeout=30.0)
        with pytest.raises(DiskLocked):
            await force_new_group("a", tmp_path / "a")
    with pytest.raises(FolderMismatch):
        await force_new_group("b", tmp_path / "a")
    with pytest.raises(ConfigError, match="of the group orders"):
        await force_new_group("a", tmp_path / "a", group="orders")
    (forced,) = await force_new_group("a", tmp_path / "a")
    assert forced == ForcedGroup(group="raft", last_index=forced.last_index, without=())
