"""The stored actors of the tests of `transact`."""

import asyncio
from collections import Counter
from dataclasses import dataclass, field
from uuid import UUID, uuid4

from holon_actors import Entity, Rejected, StoredActor, StoredDict, flow, handler, transact

STARTS = Counter()
SHIPPED = []


@dataclass
class Funds:
    cents: int = 100


class Adding:
    @handler
    def add(self, cents: int) -> int:
        if self.state.cents + cents < 0:
            raise Rejected(f"{self.key} is overdrawn")
        self.state.cents += cents
        return self.state.cents


class Wallet(Adding, StoredActor[Funds]):
    def started(self):
        STARTS[self.key] += 1

    @handler
    def break_down(self) -> None:
        raise ZeroDivisionError("a bug")

    @handler
    def close(self) -> None:
        self.delete()

    @handler
    def print_statement(self, size: int) -> bytes:
        return bytes(size)

    @handler
    async def wait(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    @handler
    def answer_early(self) -> None:
        self.state.cents = 0
        self.reply(None)

    @handler
    async def arrange(self, payer: str, payee: str) -> tuple[int, int]:
        return await transfer(self.system.cluster, payer, payee, 5)


class Till(Adding, Entity[Funds]):
    @handler
    def close(self) -> None:
        self.delete()

    @handler
    def print_receipt(self):
        return RECEIPTS["plain"](self.add(1))


@dataclass
class Receipt:
    cents: int


RECEIPTS = {"plain": Receipt}  # No hint or method names this class.


@dataclass
class Serial:
    number: UUID = field(default_factory=uuid4)


class Card(StoredActor[Serial]):
    @handler
    def close(self) -> None:
        self.delete()

    @handler
    def read(self) -> UUID:
        return self.state.number


@flow
async def ship(order: str) -> None:
    SHIPPED.append(order)


@dataclass
class Items:
    counts: StoredDict[str, int] = field(default_factory=StoredDict)


class Basket(StoredActor[Items]):
    """Its name comes before that of a wallet, so it has changed when the wallet refuses."""

    @handler
    def place(self, item: str) -> None:
        self.state.counts[item] = 1
        self.send(Wallet.ref("fees"), Wallet.add(1))
        self.submit(ship, self.key)
        self.emit(item)
        self.remind("gift", Basket.add_gift(), after="1h")

    @handler
    def add_gift(self) -> None:
        self.state.counts["gift"] = 1

    @handler
    def read(self) -> list[str]:
        return sorted(self.state.counts)


class Yard(Basket):
    """Its name comes after that of a wallet, so the wallet commits its changes."""


def list_asks(keys, payer, payee, cents):
    debit = keys.ref(Wallet, payer), Wallet.add(-cents)
    return debit, (keys.ref(Wallet, payee), Wallet.add(cents))


def transfer(keys, payer, payee, cents, **options):
    return transact(*list_asks(keys, payer, payee, cents), **options)


async def read_cents(keys, *names):
    return [await keys.ref(Wallet, name).ask(Wallet.add(0)) for name in names]
