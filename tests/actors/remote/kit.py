"""Nodes over every transport, actors and messages for the tests of remote actors."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from typing import Any

from holon_actors import Actor, ActorSystem, Request, message
from tests.actors.kit import PATIENT

TRANSPORTS = ("inproc", "ipc", "tcp")


@message
class Add:
    amount: int


@message
class Total(Request[int]):
    """Answered with the sum."""


@message
class Fail:
    how: str


@message
class Slow(Request[str]):
    """Never answered, unless the actor ends."""


@message
class Introduce:
    ref: Any


class Account(Actor):
    """Adds up amounts, replies with the sum, and fails on request."""

    def __init__(self, total: int = 0) -> None:
        self.total = total
        self.seen: list[Any] = []
        self.waiting: list[Any] = []

    def receive(self, message: Any, sender: Any) -> Any:
        match message:
            case Add(amount=amount):
                self.total += amount
            case Total():
                return self.total
            case Fail(how=how):
                raise ERRORS[how]
            case Slow():
                self.waiting.append(self.defer_reply())
            case Introduce(ref=ref):
                self.tell(ref, Add(self.total))
                return ref
            case _:
                self.seen.append(message)
                return message
        return None


class Listener(Actor):
    """Keeps each message with its sender in a list that the test holds."""

    def __init__(self, seen: list[Any]) -> None:
        self.seen = seen

    def receive(self, message: Any, sender: Any) -> None:
        self.seen.append((message, sender))


class Watcher(Actor):
    """Watches, and keeps the signals."""

    def __init__(self, seen: list[Any], *refs: Any) -> None:
        self.seen = seen
        for ref in refs:
            self.watch(ref)

    def receive(self, message: Any, sender: Any) -> None:
        if isinstance(message, tuple):
            verb, ref = message
            getattr(self, verb)(ref)
        else:
            self.seen.append(message)


class Private(Exception):
    """Not registered, so its type is not known to other nodes."""


ERRORS: dict[str, Exception] = {
    "value": ValueError("bad", 3),
    "private": Private("secret"),
}


def endpoint(transport: str, tmp_path: Any, name: str) -> str:
    return {
        "inproc": f"inproc://{name}",
        "ipc": f"ipc://{tmp_path}/{name}.sock",
        "tcp": "tcp://127.0.0.1:0",
    }[transport]


@contextlib.asynccontextmanager
async def two(transport: str, tmp_path: Any, **options: Any) -> AsyncIterator[Any]:
    """Two systems that listen, "one" and "two"."""
    options = {**PATIENT, "attach": False, **options}
    async with (
        ActorSystem("one", bind=endpoint(transport, tmp_path, "one"), **options) as one,
        ActorSystem("two", bind=endpoint(transport, tmp_path, "two"), **options) as other,
    ):
        yield one, other


def lose_patience(system: ActorSystem) -> None:
    """Have the open links of a patient system time out soon. Call it once the peer is silent, so
    that no short limit applies while the peer has to respond.
    """
    node = system._remote
    for conversation in node.conversations():
        conversation.session._silence_s = 0.05
        conversation.session.wake_at = system.clock()
        node.set_alarm(conversation)


def sizes(system: ActorSystem) -> dict[str, int]:
    """Return the sizes of a node's tables, which are all zero when the node is idle."""
    node = system._remote
    conversations = node.conversations()
    return {
        "links": len(node._links),
        "conversations": len(conversations),
        "asks": sum(len(c.asks) for c in conversations),
        "answers": sum(len(c.askers) for c in conversations),
        "watches": sum(len(c.watches.watched) for c in conversations),
        "watched": sum(len(c.watches.served) for c in conversations),
        "unacknowledged": sum(c.session.held[0] for c in conversations),
    }
