"""Stored actors on several hosts, under load, with every kind of failure.

`ledger_fleet` starts the processes in their network namespaces, and `ledger_record` has the checks.
A partition drops packets, and resets no connection. Each failure lasts until the callers show its
effect. With `HOLON_SOAK=1`, the failures repeat for ten minutes, in changing orders.
"""

import asyncio
import random
import signal
import time
from itertools import count

import pytest

from tests.durable.stored.ledger_fleet import CALLERS, DATABASE, HOSTS, VOTERS, running_fleet
from tests.support.soak import SOAK

pytestmark = [pytest.mark.services("hosts"), pytest.mark.full]

LOAD_S = 600 if SOAK else 0


def list_other_hosts(host):
    return [name for name in HOSTS if name != host]


def get_voter_beside(host):
    return VOTERS[HOSTS.index(host)]


async def deploy(fleet, host):
    for name in (get_voter_beside(host), host):
        assert await fleet.stop(name, signal.SIGTERM) == 0
        await fleet.start(name)
        await fleet.wait_for_hosts(*HOSTS)


async def kill_host(fleet, host):
    await fleet.stop(host, signal.SIGKILL)
    await fleet.wait_for_hosts(*list_other_hosts(host))
    await fleet.start(host)


async def freeze_host(fleet, host):
    fleet.processes[host].send_signal(signal.SIGSTOP)
    await fleet.wait_for_hosts(*list_other_hosts(host))
    fleet.processes[host].send_signal(signal.SIGCONT)


async def kill_database(fleet, _host):
    await asyncio.to_thread(fleet.postgres.kill)
    await asyncio.to_thread(fleet.postgres.ensure_running)


async def cut_off_host_and_voter(fleet, host):
    names = (host, get_voter_beside(host))
    for name in names:
        fleet.network.cut(name)
    await fleet.wait_for_hosts(*list_other_hosts(host))
    for name in names:
        fleet.network.heal(name)


async def drop_packets_of_members_to_host(fleet, host):
    """The host still reaches the database, and the client still reaches the host."""
    for name in (*VOTERS, *list_other_hosts(host), "member"):
        fleet.network.deafen(host, name)
    await fleet.wait_for_hosts(*list_other_hosts(host))
    fleet.network.heal(host)


async def drop_replies_to_callers(fleet, host):
    """Asks take effect, and their callers do not learn of it."""
    for caller in CALLERS:
        fleet.network.deafen(caller, host)
    await fleet.wait_for_outcomes("AskTimeout")
    for caller in CALLERS:
        fleet.network.heal(caller)


async def cut_off_callers(fleet, _host):
    for caller in CALLERS:
        fleet.network.cut(caller)
    for caller in CALLERS:
        await fleet.wait_for_outcomes("AskTimeout", callers=[caller])
    for caller in CALLERS:
        fleet.network.heal(caller)


async def drop_replies_of_database(fleet, host):
    """A commit may succeed, and its host does not learn of it."""
    fleet.network.deafen(host, DATABASE)
    await fleet.wait_for_outcomes("StoreUnavailable")
    fleet.network.heal(host)


async def kill_host_without_database(fleet, host):
    """The host dies with unsaved changes. Its kernel may deliver its last write after the heal."""
    fleet.network.deafen(DATABASE, host)
    await fleet.wait_for_outcomes("replies", 150)
    await kill_host(fleet, host)
    fleet.network.heal(DATABASE)


FAILURES = (
    deploy,
    kill_host,
    freeze_host,
    kill_database,
    cut_off_host_and_voter,
    drop_packets_of_members_to_host,
    drop_replies_to_callers,
    cut_off_callers,
    drop_replies_of_database,
    kill_host_without_database,
)


@pytest.mark.timeout(LOAD_S + 1_200)
async def test_each_ask_message_and_event_takes_effect_once_and_in_order(record_property):
    async with running_fleet() as fleet:
        ends_at = time.monotonic() + LOAD_S
        for round_number in count(1):
            rng = random.Random(round_number)
            for fail in rng.sample(FAILURES, len(FAILURES)):
                host = rng.choice(HOSTS)
                print(time.strftime("%X"), fail.__name__, host)  # noqa: T201  # for a failed run
                await fail(fleet, host)
                await fleet.wait_for_hosts(*HOSTS)
            if time.monotonic() > ends_at:
                break
        assert await fleet.finish() == []
        record_property("rounds", round_number)
        record_property("outcomes", dict(await fleet.count_outcomes()))
