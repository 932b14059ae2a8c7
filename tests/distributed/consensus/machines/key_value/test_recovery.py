"""The numbers and watches of a store that is restored from a backup."""

from __future__ import annotations

import asyncio
import random
import shutil

import pytest

from holon_actors.distributed.consensus import RaftGroup, force_new_group
from holon_actors.distributed.consensus.machines.key_value import Compacted, KeyValue, Put
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import SMALL


async def numbers(group):
    kv = KeyValue.client(group, timeout=30.0)
    async with kv.lease(60.0) as lease, kv.lock("door", ttl=60.0) as token:
        return await kv.put("k", token), int(lease), token


def member(sim, name, machine=None, at=None, **options):
    at, disk = at or name, sim.disk(name).reopen()
    members, machine = {name: f"sim://{at}?peer={at}"}, machine or KeyValue()
    return RaftGroup(
        name, members, machine, system=sim.node(at), disk=disk, settings=SMALL, **options
    )


async def test_numbers_rise_and_watches_fail_after_each_restore_of_one_backup(tmp_path):
    members = {"a": f"ipc://{tmp_path}/a.sock"}
    async with RaftGroup("a", members, KeyValue(), tmp_path / "backup") as group:
        before = await numbers(group)
    for folder in (tmp_path / "first", tmp_path / "second"):
        shutil.copytree(tmp_path / "backup", folder)
        await force_new_group("a", folder)
        async with RaftGroup("a", members, KeyValue(), folder) as group:
            assert min(await numbers(group)) > max(before)
            with pytest.raises(Compacted):
                await anext(KeyValue.client(group, timeout=30.0).watch("other", after=before[0]))
            before = await numbers(group)


@pytest.mark.parametrize("rounds", [1, 8])  # without and with a snapshot
def test_a_recovery_is_repeated_until_it_is_stored_and_reaches_new_members(rounds):
    class Failing(KeyValue):
        def snapshot_parts(self):
            raise RuntimeError("no snapshot")

    async def scenario(sim):
        async with member(sim, "a") as group:
            for _ in range(rounds):
                await numbers(group)
        await force_new_group("a", disk=sim.disk("a").reopen(), rng=random.Random(1))
        with pytest.raises(RuntimeError, match="no snapshot"):
            await member(sim, "a", Failing()).start()
        async with member(sim, "a") as group:
            revision, _, _ = await numbers(group)
        assert revision > 10**14
        await asyncio.sleep(1.0)
        a, b = KeyValue(), KeyValue()
        async with member(sim, "a", a) as group, member(sim, "b", b, join=True):
            await group.add("b", "sim://b", timeout=30.0)
            assert (await numbers(group))[0] == revision + 1
            await eventually(lambda: a.snapshot() == b.snapshot())

    Simulation(1).run(scenario)


def test_a_new_address_skips_no_numbers():
    async def scenario(sim):
        async with member(sim, "a") as group:
            await numbers(group)
        async with member(sim, "a", at="b"):
            pass
        async with member(sim, "a", at="b") as group:
            assert await numbers(group) == (2, 3, 2)

    Simulation(1).run(scenario)


def test_numbers_rise_even_if_the_clock_is_behind_that_of_an_earlier_recovery():
    kv = KeyValue()
    kv.after_recovery(5_000)
    kv.after_recovery(1_000)
    assert kv.apply(Put("k", 1)) > 10**9
