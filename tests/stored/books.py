"""The same handlers as entities and as stored actors. Each change adds a unique entry to a log, and
emits it.
"""

import asyncio
from dataclasses import dataclass, field
from typing import Any

from holon_actors import AskTimeout, Rejected, Request, StoredActor, flow, flows, message
from holon_actors.durable import Entity, JobUpdate
from tests.stored.fleet import RETENTION_S

OPENING = 10
_TICK_S = 0.3
_CLOCK_ERROR_S = 0.5  # A host knows the time of the store only so well.


@message
class Order(Request[Any]):
    """`verb` is the name of a method of `Book`, which gets the other fields."""

    verb: str
    tag: str = ""
    to: Any = None  # A reference of either kind.
    number: float = 0


@dataclass
class Pages:
    amount: int = OPENING
    log: list[str] = field(default_factory=list)


class Book:
    """All that both kinds can do, in a plain handler."""

    workload = None  # That of the run. It has `fleet`, `runs` and `crash_host`.

    def receive(self, message, sender):
        if isinstance(message, JobUpdate):
            return message.status == "done" and self.add(f"reported {message.result}")
        return getattr(self, message.verb)(message.tag, message.to, message.number)

    def add(self, tag, *_):
        self.state.log.append(tag)
        self.emit(tag)
        return len(self.state.log)

    def add_if_even(self, tag, *_):
        """Fails in one state and succeeds in the next, as a delayed duplicate could."""
        if (length := self.add(tag)) % 2 == 0:
            raise ValueError(length - 1)
        return length

    def count(self, *_):
        return len(self.state.log)

    def has(self, tag, *_):
        return tag in self.state.log

    def read(self, *_):
        return self.state.log

    def transfer(self, tag, to, amount):
        self.state.amount -= amount
        self.send(to, Order("deposit", f"{self.key} {tag}", None, amount))
        if self.state.amount < 0:
            raise ValueError("overdrawn")
        return self.add(f"sent {to.key} {tag}")

    def deposit(self, tag, _, amount):
        self.state.amount += amount
        self.add(f"received {tag}")

    def flaky(self, tag, *_):
        self.note(tag)
        if len(self.workload.runs[tag]) == 1:
            raise ValueError("the first attempt")

    def arm(self, tag, _, seconds):
        due = flows.now().timestamp() + seconds
        self.remind(tag, Order("fire", tag, None, due), after=seconds)
        return self.add(f"armed {tag}")

    def fire(self, tag, _, due):
        self._require_time(due, f"reminder {tag}")
        self.add(f"fired {tag}")

    def repeat(self, tag, *_):
        self.remind(tag, Order("tick", tag, None, flows.now().timestamp()), every=_TICK_S)
        return self.add(f"armed {tag}")

    def tick(self, tag, _, began):
        """Fires three times."""
        number = sum(entry.endswith(f" {tag}") for entry in self.state.log)
        self.add(f"tick {number} of {tag}")
        self._require_time(began + number * _TICK_S, f"tick {number} of {tag}")
        if number == 3:
            self.cancel_reminder(tag)
            self.add(f"fired {tag}")

    def _require_time(self, due, subject):
        is_due = flows.now().timestamp() >= due - _CLOCK_ERROR_S
        self.workload.fleet.require(is_due, f"{subject} is early")

    def post(self, tag, to, _):
        self.send(to, Order("reject", f"rejected {tag}"))
        return self.add(f"posted {tag}")

    def reject(self, tag, *_):
        self.add(tag)
        raise Rejected(tag)

    async def save_halfway(self, tag, _, fails):
        self.add(f"saved {tag}")
        await self.save()
        await asyncio.sleep(0.3)
        if fails:
            raise ValueError("after the save")
        self.add(f"finished {tag}")

    def erase(self, *_):
        self.delete()

    def relay(self, tag, to, _):
        # Behind a slow message, the second one is still waiting when an ask arrives.
        self.send(to, Order("note", f"before-{tag}", None, 0.3))
        self.send(to, Order("add", tag))

    async def verify(self, tag, to, _):
        return await self.ask(to, Order("has", tag), 5)

    async def forward(self, tag, to, _):
        try:
            return await self.ask(to, Order("add", tag), 5, tag)
        except Exception as error:
            raise AskTimeout(to, "Order", 5, 0, str(error)) from error

    def note(self, tag, *_):
        """Notes each run, committed or not. In a `SlowBook` it takes `number` seconds."""
        self.workload.runs[tag].append(self.system.name)
        return self.add(tag)

    def poison(self, tag, *_):
        self.add(tag)
        self.workload.crash_host(self.system.name)
        raise ValueError("the node has crashed")  # The simulation lets the callback finish.

    def arm_poison(self, tag, _, every):
        self.remind(tag, Order("poison", tag), after=0.1, every=every or None)

    def start(self, tag, to, has_id):
        self.submit(job, Order("add", tag, to), tag if has_id else None, notify=True)
        return self.add(f"submitted {tag}")


class SlowBook(Book):
    """The same in an async handler."""

    async def receive(self, message, sender):
        fleet = self.workload.fleet
        await asyncio.sleep(fleet.pick(0, 0.01, 0.02))
        reply = super().receive(message, sender)
        if asyncio.iscoroutine(reply):
            return await reply
        await asyncio.sleep(fleet.pick(0, 0.01))
        if isinstance(message, Order) and message.verb == "note":
            await asyncio.sleep(message.number)
        return reply


class PlainEntity(Book, Entity[Pages]):
    pass


class SlowEntity(SlowBook, Entity[Pages]):
    pass


class PlainActor(Book, StoredActor[Pages], raises=ValueError, retention=RETENTION_S):
    pass


class SlowActor(SlowBook, StoredActor[Pages], raises=ValueError, retention=RETENTION_S):
    pass


CLASSES = [PlainEntity, SlowEntity, PlainActor, SlowActor]


@flow(durable=True, name="job")
async def job(order: Order):
    await order.to.send(Order("add", f"began {order.tag}"))
    await order.to.ask(Order("add", f"ran {order.tag}"))
    return order.tag


@flow(durable=True, name="asking")
async def asking(order: Order):
    return await order.to.ask(Order(order.verb, order.tag, None, order.number))


FLOWS = [job, asking]
