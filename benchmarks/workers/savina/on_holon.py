"""The workloads with `@handler` methods, as the manual teaches them."""

import asyncio
from typing import Any

from benchmarks.workers.savina.workloads import (
    ACCOUNTS,
    FIBONACCI_INDEX,
    HOPS,
    LEAVES,
    LINKS,
    NUMBERS,
    PEERS,
    PING_TARGETS,
    PINGS,
    TRANSFERS,
    serve_workloads,
)
from holon_actors import Actor, ActorRef, ActorSystem, handler

Ref = ActorRef[Any]


class Adder(Actor):
    """Adds up the parts that its children report."""

    missing = 1
    total = 0

    @handler
    def add_part(self, part: int) -> None:
        self.total += part
        self.missing -= 1
        if not self.missing:
            self.finish(self.total)

    def finish(self, total: int) -> None:
        self.parent.tell(Adder.add_part(total))
        self.stop()


class Counter(Actor):
    total = 0

    @handler
    def add(self, number: int) -> None:
        self.total += number

    @handler
    def report(self) -> None:
        self.parent.tell(Adder.add_part(self.total))


class Link(Actor):
    @handler
    def join(self, position: int, successor: Ref) -> None:
        self.position = position
        self.successor = successor

    @handler
    def pass_token(self, hops_left: int) -> None:
        if hops_left:
            self.successor.tell(Link.pass_token(hops_left - 1))
        else:
            self.parent.tell(Adder.add_part(self.position))


class AsyncLink(Link):
    @handler
    async def pass_token(self, hops_left: int) -> None:
        if hops_left:
            self.successor.tell(Link.pass_token(hops_left - 1))
        else:
            self.parent.tell(Adder.add_part(self.position))


class Peer(Actor):
    pongs = 0

    @handler
    def begin(self, targets: list[Ref]) -> None:
        self.targets = targets
        self.tell(targets[0], Peer.ping())

    @handler
    def ping(self, *, sender: Any = None) -> None:
        sender.tell(Peer.pong())

    @handler
    def pong(self) -> None:
        self.pongs += 1
        if self.pongs < PINGS:
            self.tell(self.targets[self.pongs], Peer.ping())
        else:
            self.parent.tell(Adder.add_part(self.pongs))


class Account(Actor):
    balance = 0

    @handler
    async def pay(self, target: Ref) -> None:
        self.balance -= 1
        await self.ask(target, Account.deposit())
        self.parent.tell(Root.note_payment())

    @handler
    def deposit(self) -> None:
        self.balance += 1

    @handler
    def report(self, weight: int) -> None:
        self.parent.tell(Adder.add_part(weight * self.balance))


class Branch(Adder):
    @handler
    def fibonacci(self, index: int) -> None:
        if index <= 2:
            self.finish(1)
            return
        self.missing = 2
        self.spawn(Branch).tell(Branch.fibonacci(index - 1))
        self.spawn(Branch).tell(Branch.fibonacci(index - 2))

    @handler
    def skynet(self, first: int, leaves: int) -> None:
        if leaves == 1:
            self.finish(first)
            return
        self.missing = 10
        for start in range(first, first + leaves, leaves // 10):
            self.spawn(Branch).tell(Branch.skynet(start, leaves // 10))


class Root(Adder):
    """Starts a workload, and replies with its result."""

    @handler
    def run(self, name: str) -> None:
        self.result = self.defer_reply()
        getattr(self, f"start_{name.replace('-', '_')}")()

    def finish(self, total: int) -> None:
        self.result.send(total)

    def start_counting(self) -> None:
        counter = self.spawn(Counter)
        for number in range(NUMBERS):
            counter.tell(Counter.add(number))
        counter.tell(Counter.report())

    def start_ring(self, link_class: type[Link] = Link) -> None:
        links = [self.spawn(link_class) for _ in range(LINKS)]
        for position, link in enumerate(links):
            link.tell(Link.join(position, links[(position + 1) % LINKS]))
        links[0].tell(Link.pass_token(HOPS))

    def start_ring_async(self) -> None:
        self.start_ring(AsyncLink)

    def start_big(self) -> None:
        self.missing = PEERS
        peers = [self.spawn(Peer) for _ in range(PEERS)]
        for peer, targets in zip(peers, PING_TARGETS, strict=True):
            peer.tell(Peer.begin([peers[target] for target in targets]))

    def start_banking(self) -> None:
        self.missing = ACCOUNTS
        self.unpaid = len(TRANSFERS)
        self.accounts = [self.spawn(Account) for _ in range(ACCOUNTS)]
        for source, target in TRANSFERS:
            self.accounts[source].tell(Account.pay(self.accounts[target]))

    @handler
    def note_payment(self) -> None:
        self.unpaid -= 1
        if not self.unpaid:
            for number, account in enumerate(self.accounts):
                account.tell(Account.report(number))

    def start_fibonacci(self) -> None:
        self.spawn(Branch).tell(Branch.fibonacci(FIBONACCI_INDEX))

    def start_skynet(self) -> None:
        self.spawn(Branch).tell(Branch.skynet(0, LEAVES))


async def run(name: str) -> Any:
    async with ActorSystem("savina", ask_timeout=120) as system:
        return await system.spawn(Root).ask(Root.run(name))


if __name__ == "__main__":
    serve_workloads(lambda name: asyncio.run(run(name)))
