"""Samples of `@handler` for `test_typing`. `samples_of_actors` explains the comments."""

from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from typing import reveal_type

from holon_actors import Actor, ActorSystem, Entity, StoredActor, blocking, handler, transact


class Account(Actor):
    @handler
    def deposit(self, amount: int) -> int:
        return amount

    @handler(name="bank.Owner")
    async def owner(self, *, sender: object = None) -> str:
        reveal_type(self.deposit(1))  # T: int
        reveal_type(await self.owner())  # T: str
        return "Ada"


class Ledger(Actor):
    @handler
    def amounts(self) -> Iterator[int]:
        yield 5

    @handler(concurrent=8, cancellable=True)
    async def notes(self) -> AsyncIterator[str]:
        yield "paid"


class Savings(Account):
    @handler
    def deposit(self, amount: int) -> int:
        return super().deposit(amount) + 1


@dataclass
class Seats:
    taken: int = 0


class Show(Entity[Seats]):
    @handler
    async def book(self, seat: int) -> bool:
        return seat > self.state.taken


class Hall(StoredActor[Seats]):
    @handler
    def count(self) -> int:
        return self.state.taken


async def book_together() -> None:
    count = Hall.ref("main"), Hall.count()
    reveal_type(await transact(count, (Show.ref("friday"), Show.book(7))))  # T: tuple[int, bool]
    reveal_type(await transact(*[count for _ in range(9)]))  # T: tuple[int, ...]


async def use(system: ActorSystem, sync_system: blocking.ActorSystem) -> None:
    account = system.spawn(Account)
    reveal_type(await account.ask(Savings.deposit(5)))  # T: int
    reveal_type(await account.ask(Account.owner()))  # T: str
    reveal_type(sync_system.spawn(Account).ask(Account.deposit(amount=5)))  # T: int
    reveal_type(await Show.ref("friday").ask(Show.book(7)))  # T: bool
    Account.deposit("five")  # E: arg-type
    Account.deposit()  # E: call-arg


async def read(system: ActorSystem, sync_system: blocking.ActorSystem) -> None:
    ledger = system.spawn(Ledger)
    reveal_type(await anext(ledger.stream(Ledger.amounts())))  # T: int
    reveal_type(await anext(ledger.stream(Ledger.notes())))  # T: str
    reveal_type(next(sync_system.spawn(Ledger).stream(Ledger.notes())))  # T: str
    ledger.stream(Account.deposit(5))  # E: arg-type
