"""Clients that write down what they asked and what came of it: a history to be judged.

As a process: `python load.py SEED NAME=ENDPOINT...` runs until its input is closed and the group
has answered 100 more calls, and prints the history as JSON. `main()` stops as soon as its input is
closed: `SEED GROUP NAME=ENDPOINT...`.
"""

from __future__ import annotations

import asyncio
import json
import random
import sys
from dataclasses import dataclass, field
from typing import Any

from holon_actors import HolonError
from holon_actors.distributed.consensus import (
    OutcomeUnknown,
    RaftClient,
    RaftGroup,
    RaftSettings,
)
from holon_actors.testing import Operation, eventually

CLIENTS = 6
KEYS_PER_ERA = 3
# The checker's work grows with the operations of a key: after so many a client goes to new keys.
CALLS_PER_ERA = 12
# Longer than members are paused for: an answer of one that comes back is heard.
_ASK_TIMEOUT_S = 5.0


@dataclass
class History:
    """What clients asked, and the answers they know of."""

    operations: list[Operation] = field(default_factory=list)
    written: dict[str, set[int]] = field(
        default_factory=dict
    )  # by key: the values of answered puts
    failed: int = 0

    @property
    def answered(self) -> int:
        return sum(operation.end is not None for operation in self.operations)


async def run_load(
    members: dict[str, str],
    history: History,
    seed: int,
    stop: asyncio.Event,
    *,
    group: str = "raft",
    clients: int = CLIENTS,
    insecure: bool = False,
) -> None:
    """Ask until `stop` is set; fills `history`. Half of the clients soon look for another leader;
    the others wait for the one they have asked, and hear what it says when it comes back.
    """
    hasty = RaftSettings(attempt_s=0.3)
    async with (
        RaftGroup.client(members, group=group, insecure=insecure) as patient_group,
        RaftGroup.client(members, group=group, insecure=insecure, settings=hasty) as hasty_group,
        asyncio.TaskGroup() as tasks,
    ):
        for number in range(clients):
            group = hasty_group if number % 2 else patient_group
            rng = random.Random(f"{seed}-{number}")
            tasks.create_task(_client(group, history, f"{seed}-{number}", number, rng, stop))


async def read_all(client: RaftClient, history: History) -> None:
    """Read every key, as one more client whose answers have to fit in as well."""
    loop = asyncio.get_running_loop()
    for key in sorted({operation.call[1] for operation in history.operations}):
        start = loop.time()
        value = await client.read(key, timeout=60.0)
        history.operations.append(Operation("last", ("get", key), value, start, loop.time()))


async def _client(
    group: Any,
    history: History,
    client: str,
    number: int,
    rng: random.Random,
    stop: asyncio.Event,
) -> None:
    values = iter(range(number, 1 << 60, CLIENTS))
    name, calls = client, 0
    load = client.partition("-")[0]
    while not stop.is_set():
        key = f"{load}-{calls // CALLS_PER_ERA}-{rng.randrange(KEYS_PER_ERA)}"
        call = _call(rng, key, values)
        calls += 1
        start = asyncio.get_running_loop().time()
        try:
            result = await _ask(group, call)
        except OutcomeUnknown:
            # It may happen at any time from now on: this client is pending for ever.
            history.operations.append(Operation(name, call, None, start, None))
            name = f"{client}-{calls}"
        except HolonError:
            history.failed += 1  # it had no effect, and says so
        else:
            end = asyncio.get_running_loop().time()
            history.operations.append(Operation(name, call, result, start, end))


def _call(rng: random.Random, key: str, values: Any) -> tuple[Any, ...]:
    match rng.choice(["get", "put", "put", "cas"]):
        case "get":
            return ("get", key)
        case "put":
            return ("put", key, next(values))
        case _:
            return ("cas", key, rng.choice([None, *range(CLIENTS)]), next(values))


async def _ask(group: Any, call: tuple[Any, ...]) -> Any:
    if call[0] == "get":
        return await group.read(call[1], timeout=_ASK_TIMEOUT_S)
    return await group.propose(list(call), timeout=_ASK_TIMEOUT_S)


def read_operations(printed: bytes) -> list[Operation]:
    """The operations that `print_load` has printed."""
    operations, _failed = json.loads(printed)
    return [
        Operation(client, tuple(call), result, start, end)
        for client, call, result, start, end in operations
    ]


async def run_until_recovered(seed: str, *peers: str) -> None:
    history, stop = History(), asyncio.Event()
    waiting = asyncio.create_task(print_load(int(seed), "raft", peers, history, stop, CLIENTS))
    await asyncio.to_thread(sys.stdin.read)
    before = history.answered
    await eventually(lambda: history.answered > before + 100, within=60.0)
    stop.set()
    await waiting


async def run_until_closed(seed: str, group: str, *peers: str) -> None:
    stop = asyncio.Event()
    waiting = asyncio.create_task(print_load(int(seed), group, peers, History(), stop, clients=2))
    await asyncio.to_thread(sys.stdin.read)
    stop.set()
    await waiting


async def print_load(
    seed: int,
    group: str,
    peers: tuple[str, ...],
    history: History,
    stop: asyncio.Event,
    clients: int,
) -> None:
    members = dict(peer.split("=", 1) for peer in peers)
    await run_load(members, history, seed, stop, group=group, clients=clients, insecure=True)
    operations = [[o.client, o.call, o.result, o.start, o.end] for o in history.operations]
    print(json.dumps([operations, history.failed]))  # noqa: T201


def main() -> None:
    asyncio.run(run_until_closed(*sys.argv[1:]))


if __name__ == "__main__":
    asyncio.run(run_until_recovered(*sys.argv[1:]))
