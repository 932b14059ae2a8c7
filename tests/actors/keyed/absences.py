"""Seeded properties of a host that is away for long, while the cluster forgets it.

A cluster forgets in two ways: by time, and by a deploy, whose new processes never hear of the host.
When the host returns, its old actors must do nothing, and it must serve keys again.
"""

import asyncio

from tests.actors.keyed.kit import FORGET_AFTER_S, Site
from tests.actors.keyed.record import pick

# The others declare the host down within this time, and revoke its lease.
TAKEOVER_S = 12
# After a takeover, these are before, between and after the two times at which members forget.
WAITS_S = (0, 0.6 * FORGET_AFTER_S, 1.1 * FORGET_AFTER_S)


async def begin_absence(site, victims, absence):
    """Take hosts away, while their handlers wait."""
    site.meanwhile(site.count_all(work="slow"))
    await asyncio.sleep(pick(site.sim, "work", (0.2, 1)))
    # A process that is only frozen still finds on waking what the others have sent to it.
    if absence in ("cut off", "frozen and cut off"):
        site.sim.network.partition(victims, sorted(site.systems.keys() - victims))
    if absence != "cut off":
        for victim in victims:
            site.suspend(victim, is_frozen=absence != "blocked")


async def end_absence(site, victims):
    """Let the successors count and save, bring the hosts back, and check."""
    await site.count_all()
    await site.count_all()
    await asyncio.sleep(1)
    site.sim.network.heal()
    for victim in victims:
        site.wake(victim)
        site.meanwhile(site.count_all(victim))
        await asyncio.sleep(pick(site.sim, "return", (0, 1, 3)))
        site.meanwhile(site.count_all(victim))
    await site.settle(20)


async def deploy(site, names):
    gap_s = pick(site.sim, "gap", (1, 4, 10))
    # A caller that is deployed last tells the new voters what it remembers.
    for name in pick(site.sim, "order", (names, names[::-1])):
        await site.restart(name, is_crash=False)
        await asyncio.sleep(gap_s)


async def deploy_nothing(site, others):
    pass


async def deploy_some(site, others):
    await deploy(site, [name for name in others if site.sim.draw("deployed", 2)])


async def restart_all_at_once(site, others):
    hosts = set(site.hosts)
    for name in others:
        site.crash(name)
    for name in others:
        await site.start(name, is_host=name in hosts, seeds=site.seeds)


async def declare_down_and_crash_a_voter(site, victim):
    """The voter's next process hears only from the other hosts that the victim is down."""
    operator = site.voters[-1]
    site.systems[operator].cluster.down(victim)
    await asyncio.sleep(1)
    crashed = site.voters[0]
    await site.restart(crashed, is_crash=True, pause_s=0)
    return crashed


async def an_absent_host_brings_no_old_state_back(
    sim,
    absences=("frozen", "cut off", "frozen and cut off", "blocked"),
    waits_s=WAITS_S,
    changes=(deploy_nothing, deploy_some, deploy, restart_all_at_once),
    hasty_operators=(False, True),
):
    """The host is no voter. The arguments narrow the draws, so that a planted bug shows sooner."""
    site = Site(sim)
    voters = pick(sim, "voters", (1, 3, 3))
    await site.form(voters, hosts=1, do_voters_host=True, are_all_seeds=True)
    (victim,) = site.hosts.difference(site.voters)
    others = [name for name in site.systems if name != victim]
    absence = pick(sim, "absence", absences)
    change = pick(sim, "change", changes)
    await begin_absence(site, [victim], absence)
    if voters == 3 and pick(sim, "hasty operator", hasty_operators):
        others.remove(await declare_down_and_crash_a_voter(site, victim))
    elif absence == "blocked" and change is not restart_all_at_once:
        # A blocked host stays a member for minutes, and its keys would wait for it.
        site.systems[site.voters[0]].cluster.down(victim)
    await asyncio.sleep(TAKEOVER_S + pick(sim, "wait", waits_s))
    await change(site, others)
    await end_absence(site, [victim])


async def an_absent_voter_brings_no_old_state_back(
    sim,
    absences=("frozen", "cut off", "frozen and cut off"),
    waits_s=WAITS_S,
    changes=(deploy_nothing, deploy_some, deploy),
):
    """The host is one of three voters. A second host that is no voter may be away with it."""
    site = Site(sim)
    await site.form(hosts=sim.draw("companions", 2), do_voters_host=True, are_all_seeds=True)
    victims = [pick(sim, "voter", site.voters), *site.hosts.difference(site.voters)]
    others = [name for name in site.systems if name not in victims]
    await begin_absence(site, victims, pick(sim, "absence", absences))
    await asyncio.sleep(TAKEOVER_S + pick(sim, "wait", waits_s))
    await pick(sim, "change", changes)(site, others)
    await end_absence(site, victims)
