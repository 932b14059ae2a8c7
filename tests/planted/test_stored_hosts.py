"""Bugs in real hosts of stored actors, which the record of their callers must find.

Each function here takes the place of the hosts' `setup`, and so runs only in their processes.
"""

import re

import pytest

from holon_actors.stored.core import work_queue
from holon_actors.stored.core.ids import KeyIds
from holon_actors.stored.core.writes import KeyWrites
from holon_actors.stored.turns import instance
from tests.planted.test_stored_actors import releases_at_once
from tests.planted.test_stored_effects import ends_work_late, takes_each_id_for_new
from tests.stored import ledgers
from tests.stored.ledger_fleet import HOSTS, running_fleet
from tests.stored.test_processes import kill_host, kill_host_without_database

pytestmark = [pytest.mark.services("hosts"), pytest.mark.full, pytest.mark.timeout(600)]


def reply_before_the_commit(system):
    hold = KeyWrites.hold

    def release_replies(writes, release, **options):
        # A turn that waits for an earlier write would try again without end.
        is_wait = getattr(release, "func", None) is instance.settle
        (hold if is_wait else releases_at_once)(writes, release, **options)

    KeyWrites.hold = release_replies
    ledgers.setup(system)


def look_up_no_id(system):
    KeyIds.is_known = takes_each_id_for_new
    ledgers.setup(system)


def end_messages_late(system):
    work_queue.end_work = ends_work_late
    ledgers.setup(system)


BUGS = {
    reply_before_the_commit: (kill_host_without_database, r"the ask \d+ is lost"),
    look_up_no_id: (kill_host, r"the ask \d+ has taken effect 2 times"),
    end_messages_late: (kill_host, r"the message \d+ has taken effect 2 times"),
}


@pytest.mark.parametrize("setup", BUGS)
async def test_the_record_finds_the_bug(setup):
    fail, fault = BUGS[setup]
    async with running_fleet(f"{__name__}:{setup.__name__}") as fleet:
        await fail(fleet, HOSTS[0])
        await fleet.wait_for_hosts(*HOSTS)
        # The callers repeat some asks only after their next eight.
        await fleet.wait_for_outcomes("replies", 10 * len(ledgers.KEYS))
        faults = await fleet.finish(within_s=0)
    assert re.search(fault, "\n".join(faults))
