"""Seeded properties of a cluster with non-voters. `tests/planted` has a bug for each."""

import asyncio
from dataclasses import replace

from holon_actors import MemberDown, MemberJoined, SelfDown
from tests.actors.cluster.non_voters.kit import Site, names

PAUSES_S = (0, 0.05, 0.2, 0.5, 1, 2, 4, 7, 12)


def pick(sim, label, choices):
    return choices[sim.draw(label, len(choices))]


async def pause(sim):
    await asyncio.sleep(pick(sim, "pause", PAUSES_S))


async def only_a_majority_of_voters_decides(sim):
    """The side with fewer voters has most hosts. Its voters restart, and newcomers join it."""
    site = Site(sim)
    voters, hosts = await site.form(pick(sim, "voters", (3, 3, 5)), 5)
    few_voters = voters[: len(voters) // 2]
    newcomers = names("voter-new", sim.draw("new voters", 3)) + names("host-new", 1)
    minority = few_voters + hosts[:3] + newcomers
    majority = [name for name in voters + hosts if name not in minority]
    split = pick(sim, "split", (sim.network.partition, sim.network.partition_one_way))
    split(*pick(sim, "direction", ((minority, majority), (majority, minority))))
    await pause(sim)
    if sim.draw("restart", 2):
        site.crash(*few_voters)
        await site.start(*few_voters)
        await asyncio.sleep(10)  # Newcomers that reach a seed first form a second cluster.
    await site.start(*newcomers)
    frozen = pick(sim, "frozen", minority)
    sim.pause(frozen)
    await pause(sim)
    sim.resume(frozen)
    await asyncio.sleep(sim.draw("tenths until the end", 200) / 10)
    site.heal()
    await site.agree(within=60)
    wrongly_down = site.subjects(MemberDown | SelfDown) & set(majority)
    assert not wrongly_down, f"{sorted(wrongly_down)} went down without a majority"


async def a_host_that_most_voters_reach_stays_alive(sim):
    """A host loses its keeper again and again, and may be too busy to look for another."""
    site = Site(sim)
    _, hosts = await site.form(pick(sim, "voters", (3, 3, 5)), 3)
    for _ in range(1 + sim.draw("rounds", 3)):
        host = pick(sim, "host", hosts)
        keeper = site.keeper_of(host)
        if sim.draw("busy", 2):
            sim.busy(host)
        match sim.draw("fault", 6):
            case 0:
                sim.network.cut(host, keeper, one_way=True)
            case 1:
                sim.network.cut(keeper, host, one_way=True)
            case 2:
                sim.network.partition([keeper], hosts)
            case 3:
                sim.network.isolate(keeper)
            case 4:
                sim.pause(keeper)
            case 5:
                site.crash(keeper)
                await pause(sim)
                await site.start(keeper)
        await asyncio.sleep(sim.draw("seconds", 20))
        site.heal()
        await site.agree(within=60)
    wrongly_down = site.subjects(MemberDown | SelfDown) & set(hosts)
    assert not wrongly_down, f"{sorted(wrongly_down)} went down although most voters reach them"


async def hosts_stay_with_the_majority_of_the_voters(sim):
    """A minority of the voters is cut off from the others, but every host reaches all of them."""
    site = Site(sim)
    voters, hosts = await site.form(pick(sim, "voters", (3, 3, 5)), 2)
    minority = voters[: 1 + sim.draw("cut off", len(voters) // 2)]
    sim.network.partition(minority, voters[len(minority) :])
    await asyncio.sleep(pick(sim, "seconds until the newcomers", (20, 20, 8, 0)))
    newcomers = names("host-new", 3)
    for name in newcomers:
        await site.start(name)
        await pause(sim)
    for name in hosts + newcomers:
        site.add_actor(name)
    await site.agree(within=40, without=minority)
    site.heal()
    await site.agree(within=60)


async def a_host_that_returns_brings_back_no_voter(sim):
    """While a host is away, voters leave for good, and restarts make the others forget them."""
    site = Site(sim)
    voters, (host,) = await site.form(3, 1)
    retired = names("voter-retired", 1 + sim.draw("retired", 3))
    await site.start(*retired)
    await site.agree(within=20)
    has_left = sim.draw("leaves", 2)
    if has_left:
        await site.systems[host].cluster.leave()
    else:
        # A shorter memory saves simulating the half hour after which a host doubts its voters.
        core = site.systems[host].cluster._membership._roster_shell.core
        core._settings = replace(core._settings, forget_after_s=20)
        await asyncio.sleep(1)
        pick(sim, "absence", (sim.network.isolate, sim.pause))(host)
        await asyncio.sleep(15)
    await site.stop(*retired)
    for name in voters * pick(sim, "rolling restarts", (2, 2, 1, 0)):
        await site.stop(name)
        await asyncio.sleep(1)
        await site.start(name)
        await asyncio.sleep(2)
    site.events.clear()
    site.heal()
    if has_left:
        await site.join(host)
    await asyncio.sleep(15)
    returned = site.subjects(MemberJoined, voters) & set(retired)
    assert not returned, f"{sorted(returned)} have come back"
    await site.agree(within=30)


async def disturb(site, everybody):
    """Do one random thing to a random node."""
    sim = site.sim
    name = pick(sim, "node", everybody)
    others = [other for other in everybody if other != name]
    if name not in site.systems:
        await site.start(name)
        return
    sim.resume(name)
    cluster = site.systems[name].cluster
    match pick(sim, "step", ("group", "group", "network", "network", "freeze", "end", "verb")):
        case "group" if site.actors[name] and sim.draw("remove", 2):
            site.actors[name].pop().stop()
        case "group":
            site.add_actor(name)
        case "network":
            sim.network.heal()
            far_side = [other for other in others if sim.draw("far", 2)] or others
            near_side = [other for other in everybody if other not in far_side]
            split = pick(sim, "split", (sim.network.partition, sim.network.partition_one_way))
            split(pick(sim, "near", ([name], near_side)), far_side)
        case "freeze":
            pick(sim, "freeze", (sim.pause, sim.busy))(name)
        case "end" if sim.draw("graceful", 2):
            await site.stop(name)
        case "end":
            site.crash(name)
        case "verb":
            member = pick(sim, "member", cluster.members)
            if member.name != name and sim.draw("down", 2):
                cluster.down(member)
            else:
                await cluster.leave(timeout=1)
                await pause(sim)
                await site.join(name)


async def views_and_groups_agree_after_the_faults(sim):
    site = Site(sim)
    voters, hosts = await site.form(pick(sim, "voters", (3, 3, 1)), 4)
    for host in hosts:
        site.add_actor(host)
    for _ in range(1 + sim.draw("steps", 16)):
        await disturb(site, voters + hosts + names("host-new", 2))
        await pause(sim)
    site.heal()
    await site.start(*(name for name in voters if name not in site.systems))
    for name in sorted(site.unjoined & set(site.systems)):
        await site.join(name)
    await site.agree(within=60)


PROPERTIES = (
    only_a_majority_of_voters_decides,
    a_host_that_most_voters_reach_stays_alive,
    hosts_stay_with_the_majority_of_the_voters,
    a_host_that_returns_brings_back_no_voter,
    views_and_groups_agree_after_the_faults,
)
