"""Deploys of `holon node` in the simulation: when a new voter is ready, and what is logged."""

import asyncio
import logging
from contextlib import AsyncExitStack

import pytest

from holon_actors.actors.keyed import fence, service
from holon_actors.actors.remote.links import link_log
from holon_actors.cli.servers import voter_readiness
from holon_actors.cli.servers.actor_host import in_cluster
from holon_actors.cli.servers.voter_readiness import VoterReadiness
from holon_actors.testing import Simulation, eventually
from holon_actors.testing._kernel.platform import _SilentLog
from tests.actors.keyed.kit import Site

pytestmark = pytest.mark.slow

DNS_TTL_S = 30


@pytest.fixture(autouse=True)
def _unmute_logs(monkeypatch):
    """A simulation mutes the loggers of Holon."""
    for module in (link_log, fence, service, voter_readiness):
        monkeypatch.setattr(module, "_logger", logging.getLogger(__name__))
    monkeypatch.setattr(_SilentLog, "_admit", lambda *_: True)


async def form(sim):
    site = Site(sim)
    await site.form(are_all_seeds=True)
    return site


async def replace_voter(site, name, *, cached_s):
    """Restart a voter, which hosts and callers do not find at first. Return its readiness."""
    network = site.sim.network
    await site.shut_down(name)
    for non_voter in [*sorted(site.hosts), "gateway"]:
        network.cut(name, non_voter)
        asyncio.get_running_loop().call_later(cached_s, network.mend, name, non_voter)
    await asyncio.sleep(2)
    await site.start(name, is_host=False, seeds=site.seeds)
    return VoterReadiness(site.systems[name])


async def wait_until_ready(readiness, within_s):
    await eventually(lambda: readiness.explain_wait() is None, within=within_s)


def list_warnings(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


def test_a_roll_of_the_voters_costs_no_key_while_their_old_addresses_are_cached():
    async def main(sim):
        site = await form(sim)
        await site.count_all()
        for name in site.seeds:
            readiness = await replace_voter(site, name, cached_s=DNS_TTL_S)
            assert readiness.explain_wait().endswith("have not reached this voter yet: 2")
            await wait_until_ready(readiness, DNS_TTL_S + 10)
            await site.count_all()
        await site.check_nothing_lost()
        site.check_no_actor_replaced()

    Simulation().run(main)


@pytest.mark.full
def test_the_same_roll_without_the_wait_kills_the_actors(caplog):
    async def main(sim):
        site = await form(sim)
        for name in site.seeds[:2]:
            await replace_voter(site, name, cached_s=DNS_TTL_S)
        await eventually(lambda: "kills its" in caplog.text, within=DNS_TTL_S)

    Simulation().run(main)


def test_a_voter_that_the_hosts_can_find_is_ready_within_a_few_heartbeats():
    async def main(sim):
        site = await form(sim)
        await wait_until_ready(await replace_voter(site, "voter0", cached_s=0), 5)

    Simulation().run(main)


def test_a_voter_that_no_host_finds_is_ready_at_the_limit_and_warns_once(caplog, monkeypatch):
    monkeypatch.setattr(voter_readiness, "WAIT_S", 10)

    async def main(sim):
        site = await form(sim)
        readiness = await replace_voter(site, "voter0", cached_s=1_000)
        await asyncio.sleep(9)
        assert readiness.explain_wait() is not None
        await asyncio.sleep(2)
        assert readiness.explain_wait() is None
        assert readiness.explain_wait() is None
        assert caplog.text.count("waits no longer for the hosts") == 1

    Simulation().run(main)


def test_a_voter_does_not_wait_for_hosts_that_have_crashed(caplog):
    async def main(sim):
        site = await form(sim)
        readiness = await replace_voter(site, "voter0", cached_s=1_000)
        for name in sorted(site.hosts):
            site.crash(name)
        await wait_until_ready(readiness, 15)
        assert "waits no longer" not in caplog.text

    Simulation().run(main)


@pytest.mark.parametrize("is_crash", [False, True], ids=["shutdown", "crash"])
def test_a_seed_that_is_away_is_a_warning_only_after_a_crash(is_crash, caplog):
    seeds = ["sim://a", "sim://b", "sim://c"]

    async def main(sim):
        systems = [sim.node(name) for name in "abc"]
        await systems[2].cluster.join(seeds)
        async with AsyncExitStack() as joined:
            for system in systems[:2]:
                await joined.enter_async_context(in_cluster(system, seeds))
            await asyncio.sleep(5)
            if not is_crash:
                await systems[2].shutdown()
            sim.crash("c")
            await asyncio.sleep(30)
            assert bool(list_warnings(caplog)) == is_crash, caplog.text

    Simulation().run(main)
