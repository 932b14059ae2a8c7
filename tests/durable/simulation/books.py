"""The entities of the random tests. Each change adds a unique entry to a log, and emits it."""

import asyncio
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Any

from holon_actors import AskTimeout, Rejected, Request, flow, message
from holon_actors.durable import Entity, EntityRef, JobUpdate
from holon_actors.durable.connection import current_engine

OPENING = 10
_TICK_S = 0.3


@message
class Order(Request[Any]):
    """`verb` is the name of a method of `Book`, which gets the other fields."""

    verb: str
    tag: str = ""
    to: EntityRef | None = None
    number: float = 0


@dataclass
class Pages:
    amount: int = OPENING
    log: list[str] = field(default_factory=list)


class Book(Entity[Pages]):
    """All that an entity can do. `library` has what belongs to one run."""

    library: Any = None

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
        return self.state

    def transfer(self, tag, to, amount):
        self.state.amount -= amount
        self.send(to, Order("deposit", f"{self.key}@{type(self).__name__} {tag}", None, amount))
        if self.state.amount < 0:
            raise ValueError("overdrawn")
        return self.add(f"sent {to.key}@{to.type} {tag}")

    def deposit(self, tag, _, amount):
        self.state.amount += amount
        self.add(f"received {tag}")

    def flaky(self, tag, *_):
        self.add(tag)
        self.library.attempts[tag] += 1
        if self.library.attempts[tag] == 1:
            raise ValueError("the first attempt")

    def arm(self, tag, _, seconds):
        due = self.library.sim.time() + seconds
        self.remind(tag, Order("fire", tag, None, due), after=seconds)
        return self.add(f"armed {tag}")

    def fire(self, tag, _, due):
        self.library.referee.require(self.library.sim.time() >= due, f"reminder {tag} is early")
        self.add(f"fired {tag}")

    def repeat(self, tag, *_):
        order = Order("tick", tag, None, self.library.sim.time())
        self.remind(tag, order, every=_TICK_S)
        return self.add(f"armed {tag}")

    def tick(self, tag, _, began):
        """Fires three times."""
        number = sum(each.endswith(f" {tag}") for each in self.state.log)
        self.add(f"tick {number} of {tag}")
        is_early = self.library.sim.time() < began + number * _TICK_S
        self.library.referee.require(not is_early, f"tick {number} of {tag} is early")
        if number == 3:
            self.cancel_reminder(tag)
            self.add(f"fired {tag}")

    def post(self, tag, to, _):
        self.send(to, Order("reject", f"rejected {tag}"))
        return self.add(f"posted {tag}")

    def reject(self, tag, *_):
        self.add(tag)
        raise Rejected(tag)

    def erase(self, *_):
        self.delete()

    def relay(self, tag, to, _):
        self.send(to, Order("add", tag))

    def note(self, tag, *_):
        """Notes each run, committed or not. In `Slow` it takes `number` seconds."""
        self.library.runs[tag].append(self._state_version)
        return self.add(tag)

    def poison(self, tag, *_):
        self.add(tag)
        self.library.crash(tag, current_engine.get())
        raise ValueError("the node has crashed")  # the simulation lets the callback finish

    def arm_poison(self, tag, _, every):
        self.remind(tag, Order("poison", tag), after=0.1, every=every or None)

    def start(self, tag, to, has_id):
        self.submit(self.library.job, Order("add", tag, to), tag if has_id else None, notify=True)
        return self.add(f"submitted {tag}")


@flow(durable=True, name="job")
async def job(order: Order):
    await order.to.send(Order("add", f"began {order.tag}"))
    await order.to.ask(Order("add", f"ran {order.tag}"))
    return order.tag


@flow(durable=True, name="adding")
async def adding(order: Order):
    return await order.to.ask(Order("add", order.tag))


class Library:
    """The entity classes of one run: one with a plain handler, and one with an async handler.
    `new_classes` are their version 2.
    """

    def __init__(self, sim, referee, idle_timeout):
        self.sim, self.referee, self.job = sim, referee, job
        self.attempts = Counter()
        self.runs = defaultdict(list)  # by tag: the version of the class in each run
        self.crash = None  # gets the tag of a poison message, and the engine that handles it

        class Plain(Book, idle_timeout=idle_timeout):
            library = self

        class Slow(Plain):
            async def receive(self, message, sender):
                await asyncio.sleep(sim.draw("in a turn", 3) * 0.01)
                verb = message.verb if isinstance(message, Order) else None
                if verb == "forward":
                    return await self._forward(message)
                if verb == "verify":
                    return await self.ask(message.to, Order("has", message.tag), 5)
                reply = super().receive(message, sender)
                await asyncio.sleep(sim.draw("in a turn", 2) * 0.01)
                if verb == "note":
                    await asyncio.sleep(message.number)
                return reply

            async def _forward(self, order):
                try:
                    return await self.ask(order.to, Order("add", order.tag), 5, order.tag)
                except Exception as error:
                    raise AskTimeout(order.to, "Order", 5, 0, str(error)) from error

        class NewPlain(Plain, name="Plain", version=2):
            upgrade = classmethod(_unchanged)

        class NewSlow(Slow, name="Slow", version=2):
            upgrade = classmethod(_unchanged)

        self.classes, self.new_classes = [Plain, Slow], [NewPlain, NewSlow]


def _unchanged(cls, state, version):
    return state
