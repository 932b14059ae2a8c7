"""Many keys whose reminders are due, or whose states are loaded, at the same time."""

import asyncio
import math
import time
from collections import Counter
from datetime import UTC, datetime

import pytest

from holon_actors import ActorSystem, DurableEngine, Entity, handler
from holon_actors.storage.store import StoreFailure
from holon_actors.stored.core.wakes import PLACES, WakePlaces
from holon_actors.viz import metrics_registry
from tests.durable.kit import CountingStore
from tests.stored.kit import Account, Ledger, simulated


def fill(places, host, first, now):
    for wake in range(first, first + PLACES):
        assert places.find_wait(host, now) == 0
        places.note_start(host, wake, now)


def test_a_full_host_waits_for_the_end_of_a_wake_and_takes_no_place_of_another():
    places = WakePlaces(place_s=5)
    fill(places, "slow", 0, now=0)
    assert (places.find_wait("slow", 1), places.find_wait("fast", 1)) == (4, 0)
    places.note_end("slow", 7)
    assert places.find_wait("slow", 1) == 0


def test_slow_wakes_lose_their_places_up_to_the_limit_of_their_host():
    places = WakePlaces(place_s=5, in_flight_max=2 * PLACES)
    fill(places, "slow", 0, now=0)
    fill(places, "slow", PLACES, now=5)
    assert places.find_wait("slow", 100) == math.inf
    places.note_end("slow", 0)
    assert (places.find_wait("slow", 6), places.find_wait("slow", 10)) == (4, 0)


class Payroll:
    """A service that takes one payment at a time from each host."""

    def __init__(self, seconds_by_host):
        self.seconds_by_host = seconds_by_host
        self.locks = {host: asyncio.Lock() for host in seconds_by_host}
        self.waiting = Counter()
        self.most_waiting = Counter()
        self.last_paid_at = {}
        self.paid_count = 0

    async def pay(self, host):
        self.waiting[host] += 1
        self.most_waiting[host] = max(self.most_waiting[host], self.waiting[host])
        async with self.locks[host]:
            await asyncio.sleep(self.seconds_by_host[host])
        self.waiting[host] -= 1
        self.last_paid_at[host] = time.time()
        self.paid_count += 1


async def plan_payday(bank, payroll, key_count):
    """Give keys reminders for one time, at which they are no longer loaded. Return that time."""

    class Employee(Account):
        @handler
        def plan_salary(self, at: float) -> None:
            self.remind("salary", Employee.pay(), at=datetime.fromtimestamp(at, UTC))

        @handler
        async def pay(self) -> None:
            await payroll.pay(self.system.name)

    for host in payroll.seconds_by_host:
        await bank.host(Employee, host, idle_timeout=2)
    payday = time.time() + 15
    refs = [bank.ref(Employee, str(number)) for number in range(key_count)]
    await asyncio.gather(*(ref.ask(Employee.plan_salary(payday), timeout=30) for ref in refs))
    await asyncio.sleep(payday - time.time())
    return payday


@pytest.mark.slow
@pytest.mark.matrix
@pytest.mark.parametrize("slow_host", ["a", "b", "c"])
@simulated
async def test_a_slow_host_gets_no_pile_of_reminders_and_does_not_hold_up_the_others(
    bank, slow_host
):
    payroll = Payroll(dict.fromkeys("abc", 0.001) | {slow_host: 0.035})
    payday = await plan_payday(bank, payroll, 3_000)
    await asyncio.sleep(50)
    assert payroll.paid_count == 3_000
    assert payroll.most_waiting[slow_host] <= 2 * PLACES
    del payroll.last_paid_at[slow_host]
    assert max(payroll.last_paid_at.values()) < payday + 20


def read_delay(system, name):
    registry = metrics_registry(system)
    return registry.get_sample_value("holon_stored_reminder_delay_seconds", {"name": name})


@pytest.mark.slow
@simulated
async def test_the_delay_of_reminders_grows_during_a_backlog_and_ends_with_it(bank):
    await plan_payday(bank, Payroll({"a": 0.05}), 800)
    await asyncio.sleep(25)
    assert read_delay(bank.sim.node("a"), "Employee") == pytest.approx(25, abs=6)
    await asyncio.sleep(25)
    assert read_delay(bank.sim.node("a"), "Employee") == 0


@pytest.mark.slow
@simulated
async def test_a_punctual_reminder_does_not_hide_the_delay_of_a_stuck_one(bank):
    class Poller(Account):
        @handler
        def begin(self) -> None:
            self.remind("poll", Poller.poll(), every=1)

        @handler
        async def poll(self) -> None:
            await asyncio.sleep(40 if self.key == "stuck" else 0.9)

    host = await bank.host(Poller)
    for key in ("stuck", "punctual"):
        await bank.ref(Poller, key).ask(Poller.begin())
    await asyncio.sleep(25)
    for _ in range(5):
        await asyncio.sleep(1.1)
        assert read_delay(host, "Poller") > 20


class NarrowStore(CountingStore):
    """Fails a read that returns over `bytes_max`, as a `statement_timeout` would."""

    bytes_max = math.inf
    large_reads = 0

    async def read(self, ranges, counted=()):
        snapshot = await super().read(ranges, counted)
        size = sum(len(row.value) for rows in snapshot.rows for row in rows)
        self.large_reads += size >= 10_000
        if size > self.bytes_max:
            raise StoreFailure("canceling statement due to statement timeout")
        return snapshot


@pytest.mark.parametrize(("bytes_max", "reads"), [(math.inf, 1), (100_000, 4)])
async def test_a_load_of_large_states_is_split_only_after_it_has_failed(bytes_max, reads):
    async def ask_all(message):
        async with ActorSystem("host", ask_timeout=60) as system:
            system.cluster.host(Account, store=store)
            refs = [system.cluster.ref(Account, str(number)) for number in range(24)]
            return await asyncio.gather(*(ref.ask(message(ref.path)) for ref in refs))

    store = NarrowStore()
    notes = await ask_all(lambda path: Account.note(path.ljust(10_000)))
    store.bytes_max = bytes_max
    assert await ask_all(lambda path: Account.note(None)) == notes
    assert store.large_reads == reads


class Notebook(Entity[Ledger]):
    @handler
    def write(self, size: int) -> int:
        self.state.notes.append("x" * size)
        return len(self.state.notes)


async def test_a_load_of_large_entities_is_split_after_it_has_failed():
    async def write_all(size):
        async with DurableEngine(store, entities=[Notebook]) as engine:
            refs = [engine.ref(Notebook, str(number)) for number in range(24)]
            return await asyncio.gather(*(ref.ask(Notebook.write(size), 30) for ref in refs))

    store = NarrowStore()
    await write_all(10_000)
    store.bytes_max = 100_000
    assert await write_all(0) == [2] * 24
