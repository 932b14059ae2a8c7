"""A node that uses everything that links offer at another node, and offers the same to it.

Both versions run this file, so it uses nothing newer than the last release. As a program,
`main()` prints the node's endpoint, and then one line of JSON for each endpoint that it reads: what
it has seen there.
"""

from __future__ import annotations

import asyncio
import json
import logging
import sys
from typing import Any

from holon_actors import (
    Actor,
    ActorError,
    ActorSystem,
    Bounded,
    DeadLetter,
    LinkDown,
    Request,
    Terminated,
    message,
    remotable,
)
from tests.support.waiting import until

HEARTBEAT = 20.0  # a link survives 30 s of silence
SENDS = 300


@message
class Note:
    number: int


@message
class Notes(Request[list[int]]):
    """Answered with the numbers of all notes."""


@message
class End:
    """The actor fails."""


@remotable
class Notebook(Actor):
    """Keeps the numbers of its notes in the order in which they came."""

    def __init__(self, *first: int) -> None:
        self.numbers = list(first)

    def receive(self, message: Any, sender: Any) -> Any:
        match message:
            case Note(number=number):
                self.numbers.append(number)
            case Notes():
                return self.numbers
            case End():
                raise ValueError("the end")
        return None


class Witness(Actor):
    """Resolves a future with the reason for which an actor has ended."""

    def __init__(self, ref: Any, ended: asyncio.Future[str]) -> None:
        self.ended = ended
        self.watch(ref)

    def receive(self, message: Any, sender: Any) -> None:
        if isinstance(message, Terminated):
            self.ended.set_result(message.reason)


def open_up(system: ActorSystem) -> None:
    """Spawn the actors that visitors talk to."""
    system.spawn(Notebook, name="tells")
    system.spawn(Notebook, name="sends")
    system.spawn(Notebook, name="narrow", mailbox=Bounded(8))


async def visit(system: ActorSystem, url: str) -> dict[str, Any]:
    """Use every feature of links at the node at `url`, and return what came of it."""
    peer = await system.connect(url, 60)
    found: dict[str, Any] = {}

    async def notes(ref: Any) -> list[int]:
        return list(await ref.ask(Notes(), timeout=60))

    tells, sends, narrow = (
        system.ref(f"holon://{peer.name}@{peer.endpoint}/user/{name}")
        for name in ("tells", "sends", "narrow")
    )
    for number in range(1_000):
        tells.tell(Note(number))
    found["tells"] = await notes(tells) == list(range(1_000))
    for name, ref in (("sends", sends), ("narrow", narrow)):
        for number in range(SENDS):
            await ref.send(Note(number))
        found[name] = await notes(ref) == list(range(SENDS))

    spawned: Any = await system.spawn_remote(url, Notebook, 7)
    found["spawned"] = await notes(spawned)
    try:
        await spawned.ask(End(), timeout=60)
    except ValueError as error:
        found["failed"] = str(error)
    ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    system.spawn(Witness, spawned, ended)
    await notes(spawned)  # the watch has arrived
    spawned.stop()
    async with asyncio.timeout(60):
        found["ended"] = await ended
    try:
        await spawned.send(Note(1))
    except ActorError as error:
        found["sent late"] = type(error).__name__
    return found


EXPECTED = {
    "tells": True,
    "sends": True,
    "narrow": True,
    "spawned": [7],
    "failed": "the end",
    "ended": "stopped",
    "sent late": "ActorStopped",
}


async def members(system: ActorSystem, count: int) -> list[str]:
    """Wait until the cluster has `count` living members, and return their names."""
    cluster = system.cluster
    await until(lambda: sum(member.state == "alive" for member in cluster.members) == count)
    return sorted(member.name for member in system.cluster.members)


def problems_of(system: ActorSystem) -> list[str]:
    """Return a list that collects the system's dead letters and lost links from now on."""
    problems: list[str] = []
    system.events.subscribe((DeadLetter, LinkDown), lambda event: problems.append(repr(event)))
    return problems


class _Warnings(logging.Handler):
    def __init__(self, found: list[str]) -> None:
        super().__init__(logging.WARNING)
        self._found = found

    def emit(self, record: logging.LogRecord) -> None:
        self._found.append(record.getMessage())


async def _serve(name: str) -> None:
    reader = asyncio.StreamReader()
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    async with ActorSystem(
        name, bind="tcp://127.0.0.1:0", heartbeat=HEARTBEAT, attach=False, slow_handler=60
    ) as system:
        open_up(system)
        problems = problems_of(system)
        logging.getLogger().addHandler(_Warnings(problems))
        print(system.endpoint, flush=True)  # noqa: T201
        while line := (await reader.readline()).decode().split():
            match line:
                case ["visit", url]:
                    found: Any = await visit(system, url)
                case ["join", url]:
                    await system.cluster.join(url, 60)
                    found = await members(system, 2)
                case ["members", count]:
                    found = await members(system, int(count))
                case ["problems"]:
                    found = problems
            print(json.dumps(found), flush=True)  # noqa: T201


def main() -> None:
    """Run a node with the name in the first argument, until its input ends."""
    asyncio.run(_serve(sys.argv[1]))
