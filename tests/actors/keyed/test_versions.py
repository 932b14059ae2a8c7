"""A cluster with keys is upgraded from the last release under load, and is rolled back."""

import asyncio
import sys

import pytest

from tests.actors.keyed.test_processes import HOSTS, VOTERS, Fleet
from tests.support.last_release import THIS_VERSION
from tests.support.waiting import until

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform == "win32", reason="signals as on POSIX"),
]

TWO_HOSTS = HOSTS[:2]


@pytest.fixture
async def fleet(tmp_path):
    fleet = Fleet(tmp_path)
    try:
        yield fleet
    finally:
        await fleet.close()


async def replace_each(fleet, names, release):
    """Replace one node at a time, and wait for each as the manual says."""

    def is_listed(name):
        return any(
            (member.name, member.state, member.version) == (name, "alive", release.version)
            for member in fleet.gateway.cluster.members
        )

    for name in names:
        assert await fleet.stop(name) == 0
        await fleet.start(name, release)
        await until(lambda name=name: is_listed(name), within_s=120)
        await fleet.wait_for_hosts(*TWO_HOSTS)


@pytest.mark.matrix
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "order", [VOTERS + TWO_HOSTS, TWO_HOSTS + VOTERS], ids=["voters first", "hosts first"]
)
async def test_an_upgrade_and_its_rollback_lose_no_call(fleet, previous_release, order):
    await asyncio.gather(*(fleet.start(name, previous_release) for name in order))
    await fleet.gateway.cluster.join(fleet.seeds, timeout=60, voter=False)
    async with fleet.under_load():
        await fleet.wait_for_hosts(*TWO_HOSTS)
        await replace_each(fleet, order, THIS_VERSION)
        await replace_each(fleet, order, previous_release)
    assert (fleet.errors, fleet.list_overlaps()) == ([], [])
    assert fleet.read_totals() == fleet.added
