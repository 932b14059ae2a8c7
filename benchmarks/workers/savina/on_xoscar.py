"""Banking on xoscar, with its compiled direct references."""

import asyncio
from typing import Any

import xoscar

from benchmarks.workers.savina.workloads import (
    ACCOUNTS,
    TRANSFERS,
    serve_workloads,
)


class Account(xoscar.Actor):
    balance = 0

    async def pay(self, target: Any) -> None:
        self.balance -= 1
        await target.deposit()

    def deposit(self) -> None:
        self.balance += 1

    def report(self, weight: int) -> int:
        return weight * self.balance


async def run_banking(address: str) -> int:
    refs = [await xoscar.create_actor(Account, address=address) for _ in range(ACCOUNTS)]
    accounts = [await xoscar.actor_ref(address, ref.uid) for ref in refs]
    # All transfers are in flight at once, as on the other sides.
    await asyncio.gather(*(accounts[source].pay(accounts[target]) for source, target in TRANSFERS))
    parts = [await account.report(number) for number, account in enumerate(accounts)]
    for ref in refs:
        await xoscar.destroy_actor(ref)
    return sum(parts)


if __name__ == "__main__":
    with asyncio.Runner() as runner:
        pool = runner.run(xoscar.create_actor_pool("127.0.0.1:0", n_process=0))
        serve_workloads(lambda _: runner.run(run_banking(pool.external_address)))
        runner.run(pool.stop())
