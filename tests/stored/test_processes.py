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

from tests.stored.audits import auditing, read_books
from tests.stored.ledger_fleet import CALLERS, DATABASE, HOSTS, running_fleet
from tests.support.soak import SOAK

pytestmark = [pytest.mark.services("hosts"), pytest.mark.full]

LOAD_S = 600 if SOAK else 0


def list_other_hosts(host):
    return [name for name in HOSTS if name != host]


async def deploy(fleet, host):
    assert await fleet.stop(host, signal.SIGTERM) == 0
    await fleet.start(host)


async def kill_host(fleet, host):
    await fleet.stop(host, signal.SIGKILL)
    await fleet.wait_for_hosts(*list_other_hosts(host))
    await fleet.start(host)


async def kill_all_hosts_but_one(fleet, survivor):
    others = list_other_hosts(survivor)
    await asyncio.gather(*(fleet.stop(name, signal.SIGKILL) for name in others))
    await fleet.wait_for_hosts(survivor)
    await asyncio.gather(*map(fleet.start, others))


async def cut_off_all_hosts_but_one(fleet, survivor):
    """To the survivor, this looks like a power cut of the others."""
    others = list_other_hosts(survivor)
    for name in others:
        fleet.network.cut(name)
    await fleet.wait_for_hosts(survivor)
    for name in others:
        fleet.network.heal(name)


async def freeze_host(fleet, host):
    fleet.processes[host].send_signal(signal.SIGSTOP)
    await fleet.wait_for_hosts(*list_other_hosts(host))
    fleet.processes[host].send_signal(signal.SIGCONT)


async def kill_database(fleet, _host):
    await asyncio.to_thread(fleet.postgres.kill)
    await asyncio.to_thread(fleet.postgres.ensure_running)


async def cut_off_host(fleet, host):
    fleet.network.cut(host)
    await fleet.wait_for_hosts(*list_other_hosts(host))
    fleet.network.heal(host)


async def drop_packets_of_other_hosts(fleet, host):
    """The host still reaches the database, and the callers still reach the host."""
    for name in list_other_hosts(host):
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
    await fleet.wait_for_hosts(*list_other_hosts(host))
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
    kill_all_hosts_but_one,
    cut_off_all_hosts_but_one,
    freeze_host,
    kill_database,
    cut_off_host,
    drop_packets_of_other_hosts,
    drop_replies_to_callers,
    cut_off_callers,
    drop_replies_of_database,
    kill_host_without_database,
)


@pytest.mark.timeout(LOAD_S + 1_200)
async def test_each_ask_transfer_message_and_event_takes_effect_once(record_property):
    async with running_fleet() as fleet, auditing(fleet.postgres.url) as sums:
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
        assert set(sums) == {0}
        # A refused attempt that had no answer may still have been made.
        cents, change_count = await read_books(fleet.postgres.url)
        assert cents == 0
        assert change_count >= 2 * await fleet.count_transfers() > 0
        record_property("rounds", round_number)
        record_property("outcomes", dict(await fleet.count_outcomes()))
