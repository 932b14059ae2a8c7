"""Hosts of stored actors are upgraded from the previous release, and rolled back."""

import asyncio
import re
import signal
import sys
from collections import Counter, defaultdict

import pytest

from tests.actors.keyed.test_processes import Fleet
from tests.stored import order_nodes
from tests.stored.order_nodes import Courier, Order, Visitor, Warehouse
from tests.support.last_release import THIS_VERSION

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform == "win32", reason="signals as on POSIX"),
]

KEYS = [f"order-{number}" for number in range(32)]
HOSTS = ("host0", "host1")
WITHIN_S = 120
POLL_S = 0.1


class Shop:
    """The calls of a gateway of this version, and what they have been promised."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.ref = fleet.gateway.cluster.ref
        self.placed = defaultdict(list)  # The numbers that have got a reply, by key.
        self.visits = Counter()

    async def replace(self, host, release):
        assert await self.fleet.stop(host) == 0
        await self.fleet.start(host, release)

    async def wait_for_hosts(self, *expected):
        """Wait until just these hosts have keys. The calls come from the old voter."""
        async with asyncio.timeout(WITHIN_S):
            hosts_before = None
            while True:
                asks = [self.ref(Visitor, key).ask(Visitor.visit()) for key in KEYS]
                hosts = await asyncio.gather(*asks)
                self.visits.update(KEYS)
                if set(hosts) == set(expected) and hosts == hosts_before:
                    return
                hosts_before = hosts
                await asyncio.sleep(POLL_S)

    async def place(self, keys, numbers):
        """Place each number at each key, with an id. A duplicate has to get the first reply."""
        for number in numbers:
            asks = [self.ref(Order, key).ask(Order.place(number), id=str(number)) for key in keys]
            for key, position in zip(keys, await asyncio.gather(*asks), strict=True):
                if number not in self.placed[key]:
                    self.placed[key].append(number)
                assert position == self.placed[key].index(number) + 1

    async def check_messages(self, cls):
        for key in KEYS:
            assert (
                await self._read_when_complete(cls, key, lambda numbers: numbers)
                == (self.placed[key])
            )

    async def check_orders(self):
        for key in KEYS:
            billed = await self._read_when_complete(Order, key, lambda order: order.billed)
            order = await self.ref(Order, key).ask(Order.read())
            assert order.placed == sorted(billed) == self.placed[key]
            assert order.visits == self.visits[key]

    async def _read_when_complete(self, cls, key, get_numbers):
        async with asyncio.timeout(WITHIN_S):
            while True:
                numbers = get_numbers(await self.ref(cls, key).ask(cls.read()))
                if len(numbers) >= len(self.placed[key]):
                    return numbers
                await asyncio.sleep(POLL_S)

    async def read_history(self, key):
        return [event async for event in self.ref(Order, key).history()]


@pytest.fixture
async def shop(tmp_path, previous_release):
    fleet = Fleet(tmp_path, order_nodes.__name__)
    del fleet.seeds[1:]  # A new cluster serves no key without most of its seeds.
    try:
        await asyncio.gather(*(fleet.start(name, previous_release) for name in ("voter0", *HOSTS)))
        await fleet.gateway.cluster.join(fleet.seeds[0], timeout=60, voter=False)
        yield Shop(fleet)
    finally:
        await fleet.close()


@pytest.mark.timeout(300)
async def test_an_upgrade_and_its_rollback_lose_no_message_job_id_or_event(shop, previous_release):
    fleet = shop.fleet
    await shop.place(KEYS[:1], [1])

    # The hosts of both releases share the keys.
    await shop.replace("host0", THIS_VERSION)
    await shop.wait_for_hosts(*HOSTS)
    await shop.place(KEYS, [1, 2])
    await shop.check_messages(Courier)
    await shop.check_orders()

    # Without an old host, the jobs and the couriers' messages wait in the store.
    await shop.replace("host1", THIS_VERSION)
    await shop.wait_for_hosts(*HOSTS)
    await shop.place(KEYS, [1, 2, 3, 4])
    await asyncio.gather(*(fleet.stop(host, signal.SIGKILL) for host in HOSTS))

    await asyncio.gather(*(fleet.start(host, previous_release) for host in HOSTS))
    await shop.wait_for_hosts(*HOSTS)
    await shop.check_messages(Courier)
    await shop.check_messages(Warehouse)
    await shop.check_orders()

    # A new host takes over from an old one that is killed.
    await shop.replace("host0", THIS_VERSION)
    await shop.wait_for_hosts(*HOSTS)
    await fleet.stop("host1", signal.SIGKILL)
    await shop.place(KEYS, [1, 2, 3, 4])
    await fleet.start("host1", THIS_VERSION)
    await shop.check_orders()
    await shop.place(KEYS, [1, 2, 3, 4, 5])
    await shop.check_messages(Warehouse)
    for key in KEYS:
        assert await shop.read_history(key) == [(n, f"placed {n}") for n in range(1, 6)]
    for name in ("voter0", *HOSTS):
        log = (fleet.directory / f"{name}.log").read_text()
        assert not re.search("protocol violation|cannot decode|Traceback", log)
