"""The workloads without a library: a task and a queue for each actor.

Nothing is supervised, and no ask has a timeout.
"""

import asyncio
from collections.abc import Callable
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

Inbox = asyncio.Queue[Any]

_tasks: list[asyncio.Task[None]] = []  # asyncio keeps only weak references.


def spawn(actor: Callable[..., Any], *args: Any) -> Inbox:
    inbox: Inbox = asyncio.Queue()
    _tasks.append(asyncio.create_task(actor(inbox, *args)))
    return inbox


async def add_parts(inbox: Inbox, part_count: int) -> int:
    total = 0
    for _ in range(part_count):
        total += await inbox.get()
    return total


async def run_counting(root: Inbox) -> int:
    async def count(inbox: Inbox) -> None:
        total = 0
        while True:
            kind, number = await inbox.get()
            if kind == "add":
                total += number
            else:
                root.put_nowait(total)

    counter = spawn(count)
    for number in range(NUMBERS):
        counter.put_nowait(("add", number))
    counter.put_nowait(("report", None))
    return await root.get()


async def run_ring(root: Inbox) -> int:
    async def pass_tokens(inbox: Inbox, position: int) -> None:
        successor = links[(position + 1) % LINKS]
        while hops_left := await inbox.get():
            successor.put_nowait(hops_left - 1)
        root.put_nowait(position)

    links = [spawn(pass_tokens, position) for position in range(LINKS)]
    links[0].put_nowait(HOPS)
    return await root.get()


async def run_big(root: Inbox) -> int:
    async def exchange_pings(inbox: Inbox, targets: list[int]) -> None:
        pongs = 0
        peers[targets[0]].put_nowait(("ping", inbox))
        while True:
            kind, sender = await inbox.get()
            if kind == "ping":
                sender.put_nowait(("pong", None))
                continue
            pongs += 1
            if pongs < PINGS:
                peers[targets[pongs]].put_nowait(("ping", inbox))
            else:
                root.put_nowait(pongs)

    peers = [spawn(exchange_pings, targets) for targets in PING_TARGETS]
    return await add_parts(root, PEERS)


async def run_banking(root: Inbox) -> int:
    async def keep_account(inbox: Inbox) -> None:
        balance = 0
        while True:
            kind, argument = await inbox.get()
            if kind == "pay":
                balance -= 1
                reply = loop.create_future()
                argument.put_nowait(("deposit", reply))
                await reply
                root.put_nowait(1)
            elif kind == "deposit":
                balance += 1
                argument.set_result(None)
            else:
                root.put_nowait(argument * balance)

    loop = asyncio.get_running_loop()
    accounts = [spawn(keep_account) for _ in range(ACCOUNTS)]
    for source, target in TRANSFERS:
        accounts[source].put_nowait(("pay", accounts[target]))
    await add_parts(root, len(TRANSFERS))
    for number, account in enumerate(accounts):
        account.put_nowait(("report", number))
    return await add_parts(root, ACCOUNTS)


async def run_fibonacci(root: Inbox) -> int:
    async def branch(inbox: Inbox, parent: Inbox) -> None:
        index = await inbox.get()
        if index <= 2:
            parent.put_nowait(1)
            return
        spawn(branch, inbox).put_nowait(index - 1)
        spawn(branch, inbox).put_nowait(index - 2)
        parent.put_nowait(await inbox.get() + await inbox.get())

    spawn(branch, root).put_nowait(FIBONACCI_INDEX)
    return await root.get()


async def run_skynet(root: Inbox) -> int:
    async def branch(inbox: Inbox, parent: Inbox) -> None:
        first, leaves = await inbox.get()
        if leaves == 1:
            parent.put_nowait(first)
            return
        for start in range(first, first + leaves, leaves // 10):
            spawn(branch, inbox).put_nowait((start, leaves // 10))
        parent.put_nowait(await add_parts(inbox, 10))

    spawn(branch, root).put_nowait((0, LEAVES))
    return await root.get()


_PROGRAMS = {
    "counting": run_counting,
    "ring": run_ring,
    "ring-async": run_ring,
    "big": run_big,
    "banking": run_banking,
    "fibonacci": run_fibonacci,
    "skynet": run_skynet,
}


async def run(name: str) -> int:
    result = await _PROGRAMS[name](asyncio.Queue())
    while _tasks:
        _tasks.pop().cancel()
    return result


if __name__ == "__main__":
    serve_workloads(lambda name: asyncio.run(run(name)))
