"""A holder learns of a possible loss by its own clock, before a rival can take over."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest

from holon_actors.distributed.consensus import ChangeRefused, RaftSettings
from holon_actors.distributed.consensus.machines.key_value import KeyValue, LockLost
from holon_actors.testing import Simulation
from tests.distributed.consensus.kit import SimGroup
from tests.distributed.consensus.machines.key_value.conftest import LocalGroup
from tests.support.virtual_time import run_virtual


class Link:
    """A holder's connection to a group. It can be cut, and its replies can be late."""

    def __init__(self, group, late_s=0.0):
        self.group, self.late_s, self.read = group, late_s, group.read
        self.cut = False

    async def propose(self, command, *, timeout):
        if self.cut:
            await asyncio.Event().wait()
        result = await self.group.propose(command, timeout=timeout)
        await asyncio.sleep(self.late_s)
        return result


def block_loop(seconds):
    asyncio.get_running_loop()._jumping.now_s += seconds


@pytest.mark.parametrize("late_s", [0.0, 0.9])
@pytest.mark.parametrize("cut_after_s", [0.0, 1.1, 7.9])
def test_a_cut_off_holder_has_left_its_block_before_a_rival_enters(
    in_simulation, late_s, cut_after_s
):
    async def scenario(kv, group):
        link, entered = Link(group, late_s), asyncio.Event()

        async def hold():
            async with KeyValue.client(link).lock("door", ttl=3.0):
                entered.set()
                await asyncio.Event().wait()

        holder = asyncio.create_task(hold())
        await entered.wait()
        await asyncio.sleep(cut_after_s)
        assert not holder.done()
        link.cut = True
        async with kv.lock("door"):
            assert isinstance(holder.exception(), LockLost)
            assert not holder.cancelling()

    in_simulation(scenario)


def test_a_cut_off_lease_is_lost_while_its_keys_still_exist(in_simulation):
    async def scenario(kv, group):
        link = Link(group, late_s=0.9)
        async with KeyValue.client(link).lease(ttl=3.0) as lease:
            await kv.put("a", 1, lease=lease)
            link.cut = True
            await lease.wait_lost()
            assert await kv.get("a") == 1
        assert not lease.kept

    in_simulation(scenario)


def test_a_lease_is_lost_right_after_a_blocked_loop_but_not_after_its_block():
    async def scenario():
        kv = KeyValue.client(LocalGroup())
        async with kv.lease(ttl=3.0) as earlier:
            pass
        async with kv.lease(ttl=3.0) as lease:
            block_loop(3.0)
            assert lease.lost
        assert not earlier.lost

    run_virtual(scenario())


@pytest.mark.parametrize("cancelled", [False, True])
def test_a_lock_interrupts_its_block_after_a_blocked_loop_and_hides_no_cancellation(cancelled):
    async def scenario():
        async with KeyValue.client(LocalGroup()).lock("door", ttl=3.0):
            block_loop(3.0)
            if cancelled:
                asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
            await asyncio.sleep(0.01)
            raise AssertionError("it went on without the lock")

    with pytest.raises(asyncio.CancelledError if cancelled else LockLost):
        run_virtual(scenario())


def test_an_outage_of_the_group_costs_no_waiter_its_lock_and_no_lease_its_keys():
    async def scenario(sim):
        async def wait():
            async with kv.lock("door", ttl=10.0) as token:
                await asyncio.sleep(11.0)
                return token

        async with SimGroup(sim, "a", KeyValue).client() as client:
            kv = KeyValue.client(client, timeout=60.0)
            async with kv.lease(ttl=10.0) as lease, kv.lock("door", ttl=100.0):
                await kv.put("a", 1, lease=lease)
                waiter = asyncio.create_task(wait())
                await asyncio.sleep(1.0)
                sim.crash("a")
                late = kv.lease(ttl=10.0)
                granting = asyncio.create_task(late.__aenter__())
                await asyncio.sleep(12.0)
                sim.restart("a")
                await granting
                await asyncio.sleep(11.0)
                assert (lease.lost, late.lost, await kv.get("a")) == (True, False, 1)
                await late.__aexit__(None, None, None)
            assert await waiter == 2

    Simulation(seed=1).run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("dead", [0, 1])
def test_a_dead_follower_delays_no_client_that_waits_for_locks_or_has_a_change_rejected(dead):
    async def scenario(sim):
        async def work():
            async with kv.lock("door"):
                await asyncio.sleep(0.5)

        group = SimGroup(sim, "abc", KeyValue, RaftSettings())
        await asyncio.sleep(3.0)
        followers = [name for name in "abc" if name != group.leader]
        sim.crash(followers.pop(dead))
        member = group.groups[followers[0]]
        kv, began = KeyValue.client(member), sim.time()
        with pytest.raises(ChangeRefused):
            await member.remove("nobody")
        await asyncio.gather(*(work() for _ in range(12)))
        assert sim.time() - began < 12 * 0.5 + 1.0

    Simulation(seed=1).run(scenario)


def test_a_lost_lock_that_another_task_has_entered_hides_no_cancellation():
    async def scenario():
        lock = KeyValue.client(LocalGroup()).lock("door", ttl=3.0)
        async with AsyncExitStack() as stack:
            await asyncio.create_task(stack.enter_async_context(lock))
            block_loop(3.0)
            await asyncio.sleep(0.01)
            asyncio.current_task().cancel()
            await asyncio.sleep(0.01)

    with pytest.raises(asyncio.CancelledError):
        run_virtual(scenario())
