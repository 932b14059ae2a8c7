"""A Raft group on links so slow that one command takes many election timeouts."""

import asyncio
import random

import pytest

from holon_actors.distributed.consensus import CoreSettings, NoLeader, RaftGroup, RaftSettings
from holon_actors.distributed.consensus.core.inputs import InTransit
from holon_actors.testing import Simulation, eventually
from tests.actors.remote.kit import Listener
from tests.distributed.consensus.core.kit import Cluster
from tests.distributed.consensus.kit import SimGroup
from tests.support.slow_links import count_bytes, slow_link

pytestmark = pytest.mark.slow

SETTINGS = RaftSettings(core=CoreSettings(lease_reads=True, trailing_entries=0))
SIZE = 500_000  # This takes four seconds at 1 Mbit/s.
PUT = ["put", "large", bytes(SIZE)]


async def started(sim, profile):
    """Return a group on slow links, its leader, and its followers."""
    group = SimGroup(sim, settings=SETTINGS)
    await eventually(lambda: group.alike, within=30)
    sim.network.set_links(profile)
    return group, group.leader, [name for name in group.members if name != group.leader]


def terms(group):
    return {member.status().term for member in group.groups.values()}


@pytest.mark.parametrize("delay_s", [0.0005, 0.08])
@pytest.mark.parametrize("caller", ["client", "leader", "only follower"])
def test_a_large_command_crosses_each_link_once_and_causes_no_election(caller, delay_s):
    async def scenario(sim):
        group, leader, (follower, other) = await started(sim, slow_link(1, delay_s))
        if caller == "only follower":
            sim.crash(other)
            await asyncio.sleep(2)
        name = {"leader": leader, "only follower": follower}.get(caller, caller)
        async with group.client() as client:
            proposer = group.groups.get(name, client)
            await proposer.propose(["put", "small", 1], timeout=30)
            terms_before = terms(group)
            sent_bytes = count_bytes(sim)
            await proposer.propose(PUT, timeout=20)
            assert await proposer.read("large", timeout=20) == bytes(SIZE)
        assert terms(group) == terms_before
        crossings = {"client": 4, "leader": 2, "only follower": 3}[caller]
        assert sent_bytes.total() < 1.15 * crossings * SIZE

    Simulation().run(scenario)


def test_a_follower_forwards_a_large_command_once_for_a_client_that_cannot_reach_the_leader():
    async def scenario(sim):
        group, leader, followers = await started(sim, slow_link(1))
        sim.network.cut("client", leader)
        sent_bytes = count_bytes(sim)
        async with RaftGroup.client(group.members, system=sim.node("client")) as client:
            await client.propose(PUT, timeout=30)
        assert sent_bytes["client"] // SIZE == 1
        assert sum(sent_bytes[name] for name in followers) // SIZE == 1

    Simulation().run(scenario)


@pytest.mark.parametrize("lease", [False, True])
def test_arriving_bytes_confirm_no_read_and_extend_no_lease(lease):
    async def scenario(sim):
        group, leader, _ = await started(sim, slow_link(1))
        member = group.groups[leader]
        await member.propose(["put", "small", 1])
        proposing = asyncio.create_task(member.propose(PUT, timeout=20))
        await asyncio.sleep(0.5)
        with pytest.raises(NoLeader):
            await member.read("small", timeout=3, lease=lease)
        assert group.leader == leader
        await proposing
        assert await member.read("small", lease=lease) == 1

    Simulation().run(scenario)


@pytest.mark.parametrize("fault", ["crash", "cut"])
def test_a_leader_that_dies_within_a_large_command_is_replaced_in_the_usual_time(fault):
    async def scenario(sim):
        group, leader, followers = await started(sim, slow_link(1))
        async with group.client() as client:
            await client.propose(["put", "small", 1])
            proposing = asyncio.create_task(client.propose(PUT, timeout=60))
            await asyncio.sleep(6)
            {"crash": sim.crash, "cut": sim.network.isolate}[fault](leader)
            await eventually(lambda: group.leader in followers, within=2.2 * SETTINGS.election_s)
            await proposing
            assert await client.read("applied") == 2

    Simulation().run(scenario)


def test_other_data_from_the_node_of_a_stopped_leader_does_not_keep_it_in_office():
    async def scenario(sim):
        group, leader, followers = await started(sim, slow_link(1))
        system = sim.node(leader)
        system.lookup("/user/raft:raft").stop()
        for name in followers:
            archive = system.ref(sim.node(name).spawn(Listener, []).address)
            for _ in range(20):
                archive.tell(bytes(70_000))
        one_message_s = 0.56
        within_s = one_message_s + 2.2 * SETTINGS.election_s
        await eventually(lambda: group.leader in followers, within=within_s)

    Simulation().run(scenario)


@pytest.mark.parametrize(
    ("sender", "is_incoming", "leader"), [("a", True, "a"), ("a", False, None), ("c", True, None)]
)
def test_only_bytes_from_the_leader_postpone_an_election(sender, is_incoming, leader):
    cluster = Cluster("a", "b", "c")
    cluster.elect("a")
    cluster.settle()
    cluster.isolate("b")
    for _ in range(50):
        cluster.do("b", InTransit(sender, is_incoming))
        cluster.tick("b")
    assert cluster["b"].core.status().leader == leader


@pytest.mark.parametrize("delay_s", [0.0005, 0.04, 0.08])
@pytest.mark.parametrize(
    ("mbit", "megabytes"), [(1, 1), (10, 8), pytest.param(100, 100, marks=pytest.mark.full)]
)
def test_a_snapshot_crosses_its_link_once_and_nearly_at_its_rate(mbit, megabytes, delay_s):
    async def scenario(sim):
        group, leader, (behind, _) = await started(sim, slow_link(10_000))
        member = group.groups[leader]
        sim.network.isolate(behind)
        await asyncio.sleep(3)
        for number in range(megabytes):
            await member.propose(["put", str(number), random.Random(number).randbytes(10**6)])
        index = await member.snapshot()
        await asyncio.sleep(3)
        sim.network.set_link(leader, behind, slow_link(mbit, delay_s))
        sim.network.heal()
        sent_bytes = count_bytes(sim)
        await eventually(lambda: sent_bytes[leader] > 30_000, within=10)
        caught_up = group.groups[behind]
        within_s = 8 * megabytes / mbit / 0.8
        await eventually(lambda: caught_up.status().snapshot_index == index, within=within_s)
        assert sent_bytes[leader] < 1.15 * megabytes * 10**6
        assert group.leader == leader

    Simulation().run(scenario)
