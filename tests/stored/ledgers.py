"""The program of real hosts: stored actors that write down all that happens to them.

A *ledger* has one caller, which *enters* the numbers 1, 2, 3 and so on. The ledger sends each one
to its *partner*, which *receives* it, and sets a reminder for each tenth, which *fires*. All three
add an event to the history, such as "entered 17", and count that event in the state.

Both callers also move cents between *purses*, with `transact`.
"""

import os
import zlib
from dataclasses import dataclass

from holon_actors import Rejected, StoredActor, handler

KEYS = [f"ledger-{number}" for number in range(32)]
PURSES = [f"purse-{number}" for number in range(8)]


def find_partner(key):
    """Return the key that receives the numbers of a key. All keys form one ring."""
    return KEYS[(KEYS.index(key) + 1) % len(KEYS)]


def has_reminder(number):
    return number % 10 == 0


@dataclass
class Summary:
    """The length and the checksum of a history, by which a state can be compared with it."""

    count: int = 0
    checksum: int = 0

    def add(self, event):
        self.count += 1
        self.checksum = zlib.crc32(event.encode(), self.checksum)


@dataclass
class Receipt:
    """`position` is the number of the entry's event in the history."""

    position: int
    host: str


class Ledger(StoredActor[Summary]):
    @handler
    def enter(self, number: int) -> Receipt:
        self.note(f"entered {number}")
        self.send(Ledger.ref(find_partner(self.key)), Ledger.take(number))
        if has_reminder(number):
            self.remind(str(number), Ledger.fire(number), after=2)
        return Receipt(self.state.count, self.system.name)

    @handler
    def take(self, number: int) -> None:
        self.note(f"received {number}")

    @handler
    def fire(self, number: int) -> None:
        self.note(f"fired {number}")

    @handler
    def read(self) -> Summary:
        return self.state

    def note(self, event):
        self.state.add(event)
        self.emit(event)


@dataclass
class Funds:
    cents: int = 0
    change_count: int = 0


class Purse(StoredActor[Funds], columns=["cents", "change_count"]):
    @handler
    def add(self, cents: int) -> None:
        if self.state.cents + cents < -20:
            raise Rejected("overdrawn")
        self.state.cents += cents
        self.state.change_count += 1


def setup(system):
    for cls in (Ledger, Purse):
        system.cluster.host(cls, store=os.environ["LEDGERS_STORE"])
