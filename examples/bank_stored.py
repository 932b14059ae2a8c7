"""A bank whose accounts are stored actors on two engines. One is killed during the transfers."""

import asyncio
import sys
import tempfile
from dataclasses import dataclass

from holon_actors import ActorSystem, DurableEngine, Rejected, StoredActor, handler

NAMES = ["ada", "bob", "cyd", "dee", "eve", "fay"]


@dataclass
class Funds:
    cents: int = 0


def check_amount(cents: int) -> None:
    if cents <= 0:
        raise Rejected("the amount must be positive")


class Account(StoredActor[Funds]):
    @handler
    def deposit(self, cents: int) -> int:
        check_amount(cents)
        self.state.cents += cents
        return self.state.cents

    @handler
    def pay(self, to: str, cents: int) -> int:
        check_amount(cents)
        if cents > self.state.cents:
            raise Rejected(f"{self.key} has only {self.state.cents} cents")
        self.state.cents -= cents
        self.send(Account.ref(to), Account.deposit(cents))  # in the same commit as the line above
        return self.state.cents

    @handler
    def balance(self) -> int:
        return self.state.cents


async def host(store: str) -> None:
    async with (
        ActorSystem(bind="tcp://127.0.0.1:0") as system,
        DurableEngine(store, entities=[Account], system=system),
    ):
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.read)  # until the program that started it ends


async def start_host(store: str) -> asyncio.subprocess.Process:
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable, __file__, store, stdin=pipe, stdout=pipe
    )
    assert process.stdout is not None
    await process.stdout.readline()
    return process


async def main(store: str) -> None:
    first, second = await asyncio.gather(start_host(store), start_host(store))
    async with DurableEngine(store) as client:
        ada, *others = (client.ref(Account, name) for name in NAMES)
        await ada.ask(Account.deposit(1_000))
        for number in range(20):
            payments = [
                asyncio.create_task(ada.ask(Account.pay(payee.key, 5), id=f"{payee.key}-{number}"))
                for payee in others
            ]
            if number == 10:
                await payments[0]
                first.kill()
                print("one host is killed")
            await asyncio.gather(*payments)  # Holon repeats an ask with an id on the next host
        balances: dict[str, int] = {}
        while sum(balances.values()) < 1_000:  # the last deposits may still be in flight
            balances = {ref.key: await ref.ask(Account.balance()) for ref in (ada, *others)}
        print(balances)
    await asyncio.gather(first.communicate(b""), second.communicate(b""))


if __name__ == "__main__":
    if len(sys.argv) == 2:
        asyncio.run(host(sys.argv[1]))
    else:
        with tempfile.TemporaryDirectory() as directory:
            asyncio.run(main(f"{directory}/bank.db"))
