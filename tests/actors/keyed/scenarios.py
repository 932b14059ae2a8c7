"""Seeded properties of keyed actors. In each of them, no key may run twice or get messages out of
order, and all keys must answer at the end. They stay within the limits that the manual states.
"""

import asyncio
import math

from holon_actors.testing import Constant, LinkProfile
from tests.actors.keyed.absences import (
    an_absent_host_brings_no_old_state_back,
    an_absent_voter_brings_no_old_state_back,
)
from tests.actors.keyed.kit import Site
from tests.actors.keyed.queued_saves import saves_that_queue_are_not_lost
from tests.actors.keyed.record import WAKING_S, Device, pick

PAUSES_S = (0, 0.002, 0.02, 0.5, 2)
# On the slow links, many messages are in flight when a host withdraws their shards.
LINKS = (
    LinkProfile(),
    LinkProfile(delay=Constant(0.05)),
    LinkProfile(loss=0.05, duplicate=0.05, reorder=0.1),
)


async def pause(sim, options=PAUSES_S):
    await asyncio.sleep(pick(sim, "pause", options))


async def form_any_cluster(sim):
    site = Site(sim, idle_timeout=pick(sim, "idle timeout", (2, math.inf)))
    do_voters_host = sim.draw("voters host", 2) == 1
    await site.form(hosts=0 if do_voters_host else 2, do_voters_host=do_voters_host)
    site.talk("gateway", min(site.hosts))
    return site


def pick_host(site, label="host"):
    return pick(site.sim, label, sorted(site.hosts))


# --- planned changes ---


async def add_host(site):
    await site.start(site.make_name(pick(site.sim, "role", ("host", "host", "voter"))))


async def remove_host(site):
    name = pick_host(site)
    if len(site.hosts) > 1 and (name not in site.voters or len(site.voters) > 3):
        await site.shut_down(name)


async def deploy_host(site):
    name = pick_host(site)
    await site.shut_down(name)
    await site.start(name)


async def swap_hosts(site):
    """One host joins while another leaves."""
    await asyncio.gather(add_host(site), remove_host(site))


async def leave_and_return(site):
    name = pick_host(site)
    await site.end_talk(name)
    system = site.systems.pop(name)
    await system.cluster.leave(60)
    await pause(site.sim)
    await site.join(system)
    site.systems[name] = system


async def replace_voters(site):
    """One voter is replaced, or two at once."""
    old_voters = site.voters[: pick(site.sim, "voters", (1, 2))]
    await asyncio.gather(
        *(site.start(site.make_name("voter"), is_host=old in site.hosts) for old in old_voters)
    )
    await asyncio.gather(*map(site.shut_down, old_voters))


async def block_loop(site):
    name = pick(site.sim, "node", sorted(site.systems))
    await site.stand_still(name, pick(site.sim, "seconds", (0.5, 3, 8)), is_frozen=False)


async def planned_changes_lose_nothing(sim):
    """Hosts and voters join, leave and are deployed under traffic, perhaps over bad links."""
    site = await form_any_cluster(sim)
    sim.network.set_links(pick(sim, "links", LINKS))
    changes = (add_host, remove_host, deploy_host, swap_hosts, leave_and_return, replace_voters)
    for _ in range(5):
        await pause(sim)
        await pick(sim, "change", (*changes, block_loop))(site)
        site.check()
    await site.settle(3)
    await site.check_nothing_lost()


async def late_voters_cost_no_state(sim):
    """Loops are blocked at the same time, or the replies of most voters wait behind other data."""
    site = Site(sim)
    await site.form(voters=pick(sim, "voters", (1, 3)))
    await site.ask_all(Device.take("test", 0, sim.time(), "quick"))
    if sim.draw("full links", 3) == 0:
        for voter in site.voters:
            site.meanwhile(site.flood(voter, min(site.hosts), 3))
    else:
        for name in (*site.voters, *sorted(site.hosts)):
            seconds = pick(sim, "seconds", (0.1, 4, 9, 14))
            site.meanwhile(site.stand_still(name, seconds, is_frozen=False))
            await pause(sim)
    await site.settle(8)
    site.check_no_actor_replaced()


async def a_new_host_that_misses_a_host_stalls_no_key(sim):
    """That holds also for the keys of a third host, which then leaves."""
    site = Site(sim)
    await site.form(voters=1, hosts=3)
    name = site.make_name("host")
    sim.node(name)
    missed = pick_host(site)
    sim.network.cut(name, missed, one_way=sim.draw("one way", 2) == 1)
    await site.start(name)
    await pause(sim, (1, 5))
    await site.locate_all(timeout=3)
    await site.shut_down(min(site.hosts - {name, missed}))
    await site.locate_all(timeout=3)
    await site.settle(5)


# --- faults ---


async def crash_host(site):
    name = pick_host(site)
    if name in site.voters or site.sim.nodes[name] != "up":
        return
    site.crash(name)
    await pause(site.sim, (0.1, 3, 10))
    site.meanwhile(site.start(name))
    while not site.hosts:  # noqa: ASYNC110
        await asyncio.sleep(0.5)


async def crash_voters(site):
    """One voter restarts, or two at once. A seed that is cut off would form a second cluster."""
    await site.wait_for_background()
    seeds = site.voters
    crashed = {name: name in site.hosts for name in seeds[: pick(site.sim, "voters", (1, 2))]}
    for name in crashed:
        site.crash(name)
    await pause(site.sim, (0.1, 3, 10))
    survivors = site.voters
    await asyncio.gather(
        *(site.start(name, is_host=is_host, seeds=survivors) for name, is_host in crashed.items())
    )


async def heal_later(sim):
    await pause(sim, (1, 4, 7, 12, 20))
    sim.network.heal()


async def split(site):
    sim = site.sim
    names = sorted(sim.nodes)
    side = [name for name in names if sim.draw("side", 2)]
    others = [name for name in names if name not in side]
    if side and others:
        pick(sim, "split", (sim.network.partition, sim.network.partition_one_way))(side, others)
        site.meanwhile(heal_later(sim))


def pick_pair(site):
    one = pick(site.sim, "node", sorted(site.systems))
    return one, pick(site.sim, "other node", sorted(site.systems.keys() - {one}))


async def cut_link(site):
    site.sim.network.cut(*pick_pair(site), one_way=site.sim.draw("one way", 2) == 1)
    site.meanwhile(heal_later(site.sim))


async def reset_link(site):
    site.sim.network.reset(*pick_pair(site))


async def fill_link(site):
    site.meanwhile(site.flood(*pick_pair(site), pick(site.sim, "seconds", (2, 6))))


async def lose_packets(site):
    site.sim.network.set_link(*pick_pair(site), LinkProfile(loss=0.3, reorder=0.2))


async def stand_still(site):
    sim = site.sim
    name = pick(sim, "node", sorted(site.systems))
    is_frozen = sim.draw("frozen", 2) == 1
    # A host that wakes up from a freeze may count on most voters, if those are blocked.
    is_voter_blocked = any(sim.nodes[voter] == "busy" for voter in site.voters)
    if sim.nodes[name] == "up" and not (is_voter_blocked and name in site.voters):
        seconds = pick(sim, "seconds", (1, 4, 7, 18))
        site.meanwhile(site.stand_still(name, seconds, is_frozen=is_frozen))
        await asyncio.sleep(0)


async def declare_down_wrongly(site):
    operator, victim = pick_pair(site)
    if victim in site.voters:  # The other side of a split must not be declared down.
        await site.wait_for_background()
        await asyncio.sleep(10)
    members = site.systems[operator].cluster.members
    is_listed = any(member.name == victim for member in members)
    if is_listed and site.sim.nodes[operator] == "up":
        site.systems[operator].cluster.down(victim)
        await asyncio.sleep(10 if victim in site.voters else 0)


async def add_host_meanwhile(site):
    site.meanwhile(site.start(site.make_name("host")))


FAULTS = (
    *(crash_host, crash_voters, declare_down_wrongly, add_host_meanwhile),
    *(split, split, cut_link, reset_link, fill_link, lose_packets, stand_still, stand_still),
)


async def any_faults_run_no_key_twice(sim):
    """Faults of every kind overlap, under traffic."""
    site = await form_any_cluster(sim)
    for _ in range(6):
        await pick(sim, "fault", FAULTS)(site)
        await pause(sim, (*PAUSES_S, 6))
        site.check()
    await site.settle(20)


async def a_host_that_is_cut_off_stops_first(sim):
    """A host loses the voters, perhaps in one direction and behind full links. An operator may
    declare it down at once.
    """
    site = Site(sim)
    await site.form(voters=pick(sim, "voters", (1, 3)))
    await asyncio.sleep(8)  # A voter revokes nothing during its first seven heartbeats.
    victim = pick_host(site)
    site.talk("gateway", victim)
    if sim.draw("full links", 2):
        for voter in site.voters:
            site.meanwhile(site.flood(voter, victim, 14))
        await asyncio.sleep(10)
    others = sorted(site.systems.keys() - {victim})
    pick(sim, "split", (sim.network.partition, sim.network.partition_one_way))([victim], others)
    await pause(sim)
    if sim.draw("down", 2):
        site.systems[site.voters[0]].cluster.down(victim)
    await asyncio.sleep(16)
    await site.settle(10)


async def a_host_counts_on_a_blocked_voter(sim):
    """Of three voters, one is blocked. One that hosts is cut off from the third, which declares it
    down and may get a newcomer. The blocked voter must take part, and wait after it wakes up.
    """
    site = Site(sim)
    await site.form(hosts=0, do_voters_host=True)
    await asyncio.sleep(8)
    victim, blocked, operator = site.voters
    newcomer = site.make_name("voter")
    sim.node(newcomer)
    site.talk("gateway")
    site.meanwhile(site.stand_still(blocked, pick(sim, "seconds", (12, 20)), is_frozen=False))
    sim.network.partition([victim], [operator, newcomer, "gateway"])
    await asyncio.sleep(3)
    site.systems[operator].cluster.down(victim)
    if sim.draw("newcomer", 2):
        await site.start(newcomer, is_host=False, seeds=[operator])
    await site.wait_for_background()
    sim.network.cut(victim, blocked)
    await asyncio.sleep(12)
    await site.settle(10)


async def a_frozen_host_wakes_up_harmlessly(sim):
    """Its old actors are idle or within a handler, and their timers may stop them. Its only voter
    may be blocked by then.
    """
    site = Site(sim, idle_timeout=pick(sim, "idle timeout", (12, math.inf)))
    await site.form(voters=1)
    victim = pick_host(site)
    if sim.draw("timers stop", 2):
        await site.ask_all(Device.stop_in(6))
    if sim.draw("handlers wait", 2):
        site.meanwhile(site.count_all(work="slow"))
        await asyncio.sleep(0.2)
    site.meanwhile(site.stand_still(victim, 20, is_frozen=True))
    await asyncio.sleep(14)
    await site.locate_all()
    await asyncio.sleep(5.5)
    if sim.draw("blocked voter", 2):
        site.meanwhile(site.stand_still(site.voters[0], 8, is_frozen=False))
    await asyncio.sleep(0.5001)
    site.meanwhile(site.send_to_all(victim))
    site.meanwhile(site.count_all(victim))
    await asyncio.sleep(WAKING_S)
    site.check_old_actors_ended()
    await site.settle(10)
    site.check_all_handled()


async def new_voters_know_a_blocked_host(sim):
    """All voters are replaced while the loop of a host is blocked, and then another host joins."""
    site = Site(sim)
    await site.form(voters=pick(sim, "voters", (1, 3)), hosts=1)
    await asyncio.sleep(8)
    await site.count_all()
    site.meanwhile(site.stand_still(min(site.hosts), 16, is_frozen=False))
    for old_voter in site.voters:
        await site.start(site.make_name("voter"), is_host=False)
        await site.shut_down(old_voter)
    newcomer = site.make_name("host")
    await site.start(newcomer)
    site.talk(newcomer)
    await site.settle(10)
    await site.check_nothing_lost()


async def a_change_of_voters_costs_a_blocked_host_no_state(sim):
    """While the lease of the only host lapses, a voter leaves for good, is deployed, or crashes."""
    site = Site(sim)
    await site.form(voters=pick(sim, "voters", (2, 3)), hosts=1, are_all_seeds=True)
    site.meanwhile(site.stand_still(min(site.hosts), pick(sim, "seconds", (6, 9)), is_frozen=False))
    change = pick(sim, "change", ("scale down", "deploy", "crash"))
    if change == "scale down":
        # If two of three leave, the host may hear of the second too late, as the manual states.
        await site.shut_down(site.voters[-1])
    elif change == "deploy":
        await site.restart(site.voters[-1], is_crash=False, pause_s=pick(sim, "away", (1, 8)))
    else:
        await site.restart(site.voters[-1], is_crash=True, pause_s=pick(sim, "away", (1, 3, 3)))
    await site.settle(8)
    site.check_no_actor_replaced()


async def block_again_and_again(site, names, seconds, gap_s):
    while True:
        await asyncio.gather(*(site.stand_still(name, seconds, is_frozen=False) for name in names))
        await asyncio.sleep(gap_s)


async def keys_return_while_stalls_recur(sim):
    """A host crashes or is cut off, while the loops of some voters are blocked again and again."""
    site = Site(sim)
    await site.form(voters=pick(sim, "voters", (1, 3)))
    blocked = site.voters[: pick(sim, "blocked voters", (2, 3))]
    seconds = pick(sim, "seconds", (1.5, 2.5))
    gap_s = pick(sim, "gap", (2, 3.5, 5))
    stalls = asyncio.create_task(block_again_and_again(site, blocked, seconds, gap_s))
    await pause(sim, (0.5, 3, 10))
    victim = pick_host(site)
    if sim.draw("crash", 2):
        site.crash(victim)
    else:
        sim.network.isolate(victim)
    await asyncio.sleep(10)  # Until the link counts as lost, an ask would fail with it.
    await site.locate_all(timeout=30)
    stalls.cancel()
    for name in blocked:
        site.wake(name)
    await site.settle(10)


async def a_seed_that_restarts_waits_for_the_old_hosts(sim):
    """The only seed hosts too. It restarts, and is alone until the others invite it back."""
    site = Site(sim)
    await site.form(voters=pick(sim, "voters", (1, 3)), do_voters_host=True)
    await asyncio.sleep(8)
    seed = site.voters[0]
    if sim.draw("crash", 2):
        site.crash(seed)
    else:
        await site.shut_down(seed)
    await pause(sim)
    await site.start(seed, seeds=[seed])
    await site.locate_all(seed)
    await site.settle(15)


async def a_seed_that_restarts_cut_off_serves_no_key(sim):
    site = Site(sim)
    await site.form(hosts=0, do_voters_host=True, are_all_seeds=True)
    seed = pick_host(site)
    sim.network.isolate(seed)
    await site.restart(seed, is_crash=True, pause_s=pick(sim, "away", (1, 12)))
    await site.count_all(seed)
    await site.count_all()
    await site.settle(30)


PROPERTIES = (
    planned_changes_lose_nothing,
    late_voters_cost_no_state,
    a_new_host_that_misses_a_host_stalls_no_key,
    any_faults_run_no_key_twice,
    a_host_that_is_cut_off_stops_first,
    a_host_counts_on_a_blocked_voter,
    a_frozen_host_wakes_up_harmlessly,
    new_voters_know_a_blocked_host,
    a_change_of_voters_costs_a_blocked_host_no_state,
    keys_return_while_stalls_recur,
    a_seed_that_restarts_waits_for_the_old_hosts,
    a_seed_that_restarts_cut_off_serves_no_key,
    an_absent_host_brings_no_old_state_back,
    an_absent_voter_brings_no_old_state_back,
    saves_that_queue_are_not_lost,
)
