"""Work that runs again after a restore gives its jobs the same idempotency keys."""

import asyncio
from dataclasses import dataclass, field
from datetime import UTC, datetime

import pytest

from holon_actors import DurableEngine, Entity, StoredActor, flow, flows, handler
from holon_actors.durable import JobUpdate
from holon_actors.durable.admin import replay_dead_letters
from holon_actors.storage.store import ABSENT, Write
from holon_actors.testing import Simulation
from tests.stored.kit import simulated

pytestmark = pytest.mark.slow

charges = []  # What the provider has seen: (idempotency key, purpose).
faults = []


@pytest.fixture(autouse=True)
def _forget_charges():
    charges.clear()
    faults.clear()


@flow
async def charge(purpose: str) -> None:
    charges.append((flows.idempotency_key(), purpose))


@dataclass
class Plan:
    unpaid: list[str] = field(default_factory=list)


def define_order(base):
    class Order(base[Plan], name=f"Restored{base.__name__}"):
        @handler
        def plan(self, way: str) -> None:
            every = 40 if way == "periodic" else None
            self.remind("due", type(self).collect(way), after=60, every=every)

        @handler
        def collect(self, way: str) -> None:
            cls = type(self)
            if way == "sent on":
                self.send(cls.ref("till"), cls.collect("plain"))
            elif way == "reminded again":
                self.remind("due", cls.collect("plain"), at=datetime(1999, 1, 1, tzinfo=UTC))
            elif way == "named":
                self.submit(charge, way, id="instalment")
            else:
                self.submit(charge, way, notify=way == "notified")
                self.submit(charge, way)

        def receive(self, message, sender):
            if not isinstance(message, JobUpdate):
                return super().receive(message, sender)
            self.submit(charge, "fee")
            return None

    return Order


async def restore(store, backup):
    later_keys = [key for key in store.table.rows if key not in backup]
    rows = [(key, row.value) for key, row in backup.items()]
    await store.commit([Write(b"restored", ABSENT, 1, b"", rows, later_keys)])


ORDERS = [define_order(StoredActor), define_order(Entity)]


@pytest.mark.parametrize("cls", ORDERS, ids=["stored", "entity"])
@pytest.mark.parametrize(
    ("way", "charge_count"),
    [("plain", 2), ("named", 1), ("sent on", 2), ("reminded again", 2), ("notified", 3)],
)
def test_a_restored_reminder_charges_with_the_same_keys(cls, way, charge_count):
    async def scenario(sim):
        is_entity = issubclass(cls, Entity)
        table = sim.store().table

        async def serve(name, first_message):
            system = sim.node(name)
            entities = [cls] if is_entity else []
            async with DurableEngine(
                sim.store(), [charge], entities=entities, system=system
            ) as engine:
                if not is_entity:
                    system.cluster.host(cls, store=sim.store())
                if first_message is not None:
                    await (
                        (engine if is_entity else system.cluster).ref(cls, "17").ask(first_message)
                    )
                else:
                    await asyncio.sleep(120)
            await system.shutdown()

        await serve("a", cls.plan(way))
        backup = dict(table.rows)
        await serve("b", None)
        await restore(sim.store(), backup)
        await serve("c", None)

    Simulation(seed=1, steps_max=10**7).run(scenario)
    assert (len(charges), len(set(charges))) == (2 * charge_count, charge_count)


class Payroll(StoredActor[Plan]):
    @handler
    def plan(self, names: list[str], is_sent: bool) -> None:
        self.state.unpaid = names
        if is_sent:
            self.send(self.ref, Payroll.pay())
        else:
            self.remind("payday", Payroll.pay(), after=1)

    @handler
    async def pay(self) -> None:
        while self.state.unpaid:
            self.submit(charge, self.state.unpaid.pop())
            await self.save()
            await (faults.pop() if faults else asyncio.sleep(0))


@pytest.mark.parametrize("is_sent", [False, True], ids=["reminder", "message"])
@pytest.mark.parametrize("fault", ["error", "crash"])
@simulated
async def test_a_retry_after_a_save_derives_new_jobs(bank, is_sent, fault):
    async def fail():
        if fault == "error":
            raise ConnectionError
        await asyncio.sleep(100)

    await bank.host_all(Payroll)
    async with DurableEngine(bank.sim.store(), [charge], system=bank.caller):
        faults.append(fail())
        await bank.ref(Payroll).ask(Payroll.plan(["ada", "bob", "eve"], is_sent))
        await asyncio.sleep(3)
        if fault == "crash":
            await bank.crash_and_restart()
        await asyncio.sleep(30)
        if is_sent:  # The message has become a dead letter, and its replay continues the work.
            (dead_letter,) = await bank.list_dead_letters()
            await replay_dead_letters(bank.connect(), [dead_letter.id])
            await asyncio.sleep(30)
    assert sorted(dict(charges).values()) == ["ada", "bob", "eve"]


@simulated
async def test_each_firing_and_each_new_reminder_has_keys_of_its_own(bank):
    cls = ORDERS[0]
    await bank.host_all(cls)
    async with DurableEngine(bank.sim.store(), [charge], system=bank.caller):
        for _ in range(2):
            await bank.ref(cls).ask(cls.plan("periodic"))
            await asyncio.sleep(110)
    assert len(dict(charges)) == len(charges) == 8
