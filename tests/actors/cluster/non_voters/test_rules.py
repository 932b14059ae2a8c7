"""The rules of a cluster with non-voters, one situation at a time."""

import asyncio
from dataclasses import replace
from itertools import pairwise

import pytest

from holon_actors import (
    Actor,
    ClusterUnreachable,
    ConfigError,
    InvalidAddress,
    MemberDown,
    MemberJoined,
    MemberLeft,
    MemberSuspected,
    SelfDown,
)
from holon_actors.actors.admin import Done, DownMember
from holon_actors.actors.admin._control import declare_down
from holon_actors.actors.admin._diagnostics import facts_of
from holon_actors.testing import Simulation, eventually
from tests.actors.cluster.non_voters.kit import Site, simulated, states
from tests.support.soak import runs

pytestmark = pytest.mark.slow


@simulated
async def test_an_idle_host_with_a_group_has_one_link_and_sends_only_pings(site):
    voters, hosts = await site.form(3, 6)
    for host in hosts:
        site.add_actor(host)
    await site.agree(within=1)
    link = ("host-0", site.keeper_of("host-0"))
    sent_before = site.sim.network.statistics()[link].sent
    await asyncio.sleep(4)
    assert site.sim.network.statistics()[link].sent - sent_before <= 5 * 4
    facts = facts_of(site.systems["host-0"])
    assert len(facts["links"]) == 1
    assert [member["name"] for member in facts["members"] if member["voter"]] == voters


@pytest.mark.parametrize("voter_count", [1, 3])
def test_a_voter_lists_the_hosts_and_their_groups_when_its_join_returns(voter_count):
    async def scenario(sim):
        site = Site(sim)
        await site.form(voter_count, 2)
        site.add_actor("host-0")
        await site.agree()
        for _ in ("the first start", "a restart"):
            await site.start("voter-late")
            newcomer = site.systems["voter-late"]
            assert states(newcomer) == dict.fromkeys(site.systems, "alive")
            assert len(newcomer.cluster.groups.members("group")) == 1
            await site.stop("voter-late")

    Simulation(0).run(scenario)


@simulated
async def test_the_voters_decide_although_most_members_have_crashed(site):
    voters, hosts = await site.form(3, 8)
    lost = {voters[0], *hosts[1:]}
    site.crash(*lost)
    await site.agree(within=20)
    assert site.subjects(MemberDown) == site.subjects(MemberSuspected) == lost


@pytest.mark.parametrize("seed", range(4, 4 + runs(60, quick=1)))
def test_a_voter_that_returns_from_a_split_spreads_no_suspicion(seed):
    async def scenario(sim):
        site = Site(sim)
        voters, hosts = await site.form(3, 6)
        keeper = site.keeper_of("host-0")
        sim.network.isolate(keeper)
        await asyncio.sleep(4 + sim.draw("tenths", 120) / 10)
        site.heal()
        await site.agree(within=20)
        assert site.subjects(MemberSuspected, {*voters, *hosts} - {keeper}) <= set(voters)

    Simulation(seed).run(scenario)


@simulated
async def test_a_host_drops_the_suspicions_of_its_former_keeper(site):
    await site.form(3, 0)
    await site.boot("far").cluster.join("sim://voter-1", voter=False)
    await site.boot("near").cluster.join("sim://voter-0", voter=False)
    await site.agree()
    site.sim.network.partition(["voter-0"], ["voter-1", "voter-2", "far"])
    site.sim.network.partition(["near"], ["voter-1", "voter-2"])
    await eventually(lambda: states(site.systems["near"])["far"] == "suspect", within=20)
    site.crash("voter-0")
    site.heal()
    await site.agree(within=20)


@simulated
async def test_hosts_change_their_keepers_rarely_while_no_voter_has_a_majority(site):
    _, hosts = await site.form(3, 2)
    site.crash("voter-2")
    site.sim.network.partition(["voter-0"], ["voter-1"])
    await asyncio.sleep(45)
    keepers = []
    for _ in range(30):
        keepers.append([site.keeper_of(host) for host in hosts])
        await asyncio.sleep(1)
    assert sum(before != after for before, after in pairwise(keepers)) <= 2 * len(hosts)
    site.heal()
    await site.agree(within=30)


@simulated
async def test_a_returning_host_tells_a_restarted_lone_voter_of_the_others(site):
    voters, _ = await site.form(3, 1)
    await site.systems["host-0"].cluster.leave()
    site.sim.network.partition(["voter-0", "host-0"], voters[1:])
    site.crash("voter-0")
    site.seeds = ["sim://voter-0"]
    await site.start("voter-0")
    await site.join("host-0")
    await asyncio.sleep(15)
    for name in ("voter-0", "host-0"):
        assert [states(site.systems[name])[voter] for voter in voters[1:]] == ["suspect"] * 2
    assert not site.subjects(MemberDown, ["host-0"]) & set(voters[1:])


@simulated
async def test_a_restarted_voter_gets_its_vote_once_an_operator_declares_the_third_down(site):
    def list_votes():
        members = facts_of(site.systems["host-0"])["members"]
        return [member["name"] for member in members if member["has_vote"]]

    voters, _ = await site.form(3, 1)
    assert list_votes() == voters
    site.crash(*voters[1:])
    await site.start("voter-1")
    await asyncio.sleep(10)
    assert list_votes() == ["voter-0", "voter-2"]
    assert declare_down(site.systems["host-0"], DownMember("voter-2")) == Done()
    await eventually(lambda: list_votes() == voters[:2], within=20)


@simulated
async def test_a_busy_host_is_not_suspected_while_its_keeper_leaves(site):
    await site.form(3, 1)
    site.sim.busy("host-0", 20)
    await site.stop(site.keeper_of("host-0"))
    await site.agree(within=30)
    assert not site.subjects(MemberSuspected)


@simulated
async def test_a_running_host_that_is_declared_down_rejoins_with_its_groups(site):
    await site.form(1, 2)
    site.add_actor("host-0")
    site.systems["host-1"].cluster.down("host-0")
    await site.agree()
    assert site.subjects(SelfDown) == {"host-0"}


@simulated
async def test_a_host_can_declare_its_keeper_down_and_exit(site):
    await site.form(2, 1)
    keeper = site.keeper_of("host-0")
    site.crash(keeper)
    site.systems["host-0"].cluster.down(keeper)
    await site.stop("host-0")
    await site.agree(within=20)


@simulated
async def test_hosts_hear_of_all_voters_that_leave_together(site):
    await site.form(1, 2)
    await site.start("voter-late")
    await site.agree()
    await site.stop("voter-0", "voter-late")
    await site.start("voter-0")
    await site.agree(within=10)
    assert not site.subjects(MemberDown)


@simulated
async def test_a_voter_that_stops_right_after_the_hosts_does_not_wait_for_them(site):
    await site.form(1, 2)
    await site.start("voter-late")
    await asyncio.sleep(1)
    started_at = site.sim.time()
    await site.stop("host-0", "host-1")
    await site.stop("voter-late")
    assert site.sim.time() - started_at < 0.5
    assert "may be lost" not in site.log.text


@simulated
async def test_a_keeper_that_has_just_left_passes_on_the_leave_of_its_host(site):
    await site.form(3, 1)
    leavers = [site.systems[site.keeper_of("host-0")], site.systems["host-0"]]
    await asyncio.gather(*(system.cluster.leave() for system in leavers))
    await site.stop(*(system.name for system in leavers))
    await site.agree(within=20)
    assert not site.subjects(MemberDown)


@simulated
async def test_hosts_warn_once_without_a_voter_and_bring_its_successor_back(site):
    await site.form(1, 2)
    site.crash("voter-0", "host-1")
    await asyncio.sleep(70)
    assert site.log.text.count("has reached no voter for 30 s") == 1
    seed = site.boot("voter-0")
    await site.agree(within=20)
    with pytest.raises(ConfigError, match="other nodes use it as a seed"):
        await seed.cluster.join("sim://elsewhere", voter=False)


@simulated
async def test_a_restart_changes_the_role_with_events_in_order(site):
    await site.form(3, 1)
    for voter in (True, False, True):
        await site.boot("changing").cluster.join(site.seeds, voter=voter)
        site.add_actor("changing")
        await site.agree()
        with pytest.raises(ConfigError, match="only a restart changes the role"):
            await site.systems["changing"].cluster.join(site.seeds, voter=not voter)
        site.crash("changing")
    for observer in ("voter-0", "host-0"):
        events = [event for name, event in site.events if name == observer]
        kinds = [type(event) for event in events if event.member.name == "changing"]
        assert kinds == [MemberJoined, MemberDown, MemberJoined, MemberDown, MemberJoined]


@simulated
async def test_a_non_voter_is_no_seed(site):
    await site.form(1, 1)
    for voter in (True, False):
        with pytest.raises(ClusterUnreachable):
            await site.sim.node(f"guest-{voter}").cluster.join("sim://host-0", 1, voter=voter)
    with pytest.raises(ClusterUnreachable, match="this non-voter itself"):
        await site.sim.node("alone").cluster.join("sim://alone", 1, voter=False)
    await site.agree(within=0)


@simulated
async def test_a_join_that_has_failed_does_not_go_on(site):
    host = site.boot("host")
    with pytest.raises(InvalidAddress):
        await host.cluster.join("nonsense")
    with pytest.raises(ClusterUnreachable):
        await host.cluster.join("sim://voter", 1, voter=False)
    voter = site.boot("voter")
    await asyncio.sleep(5)
    assert states(voter) == {"voter": "alive"}


@simulated
async def test_a_host_that_has_left_lists_only_its_own_actors_until_it_rejoins(site):
    await site.form(1, 2)
    for name in site.systems:
        site.add_actor(name)
    await site.agree()
    cluster = site.systems["host-0"].cluster
    await cluster.leave()
    assert cluster.groups.members("group") == site.actors["host-0"]
    await site.join("host-0")
    await site.agree()
    assert site.subjects(MemberLeft) == {"host-0"}


@simulated
async def test_the_actor_of_another_host_returns_to_its_group_with_the_link(site):
    await site.form(1, 2)
    registry = site.systems["host-0"]
    actor = site.systems["host-1"].spawn(Actor)
    site.actors["host-1"].append(actor)
    registry.cluster.groups.join("group", registry.ref(actor.address))
    await site.agree()
    site.sim.network.cut("host-0", "host-1")
    await eventually(lambda: not site.systems["voter-0"].cluster.groups.names(), within=5)
    site.heal()
    await site.agree()


@simulated
async def test_a_full_roster_rejects_a_host_with_a_warning(site):
    membership = site.boot("voter").cluster._membership
    membership.settings = replace(membership.settings, roster_max=2)
    await site.boot("first").cluster.join("sim://voter", voter=False)
    with pytest.raises(ClusterUnreachable):
        await site.boot("second").cluster.join("sim://voter", voter=False)
    assert site.log.text.count("its limit of 2") == 1
