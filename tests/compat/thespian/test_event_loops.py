"""Handlers and constructors that run an event loop of their own, or use Holon's."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import Any

import pytest

import holon_actors
from holon_actors.compat.thespian import (
    Actor,
    ActorExitRequest,
    ActorSystem,
    ActorTypeDispatcher,
    adapted,
)
from holon_actors.compat.thespian.initmsgs import initializing_messages
from holon_actors.compat.thespian.troupe import troupe

pytestmark = pytest.mark.system


def by_run(value: Any) -> Any:
    with closing(asyncio.sleep(0, value)) as coroutine:
        return asyncio.run(coroutine)


def by_new_loop(value: Any) -> Any:
    with closing(asyncio.new_event_loop()) as loop, closing(asyncio.sleep(0, value)) as coroutine:
        return loop.run_until_complete(coroutine)


def by_current_loop(value: Any) -> Any:
    with closing(asyncio.sleep(0, value)) as coroutine:
        return asyncio.get_event_loop().run_until_complete(coroutine)


def by_library(value: Any) -> Any:
    try:
        return by_run(value)
    except RuntimeError as error:
        raise ConnectionError("the request has failed") from error


@pytest.mark.parametrize("run", [by_run, by_new_loop, by_current_loop, by_library])
def test_only_the_first_message_of_a_class_is_started_twice(either: ActorSystem, run: Any) -> None:
    class Client(ActorTypeDispatcher):
        starts = 0

        def receiveMsg_str(self, msg: str, sender: Any) -> None:
            self.starts += 1
            self.send(sender, run(self.starts))

        def receiveMsg_int(self, msg: int, sender: Any) -> None:
            asyncio.get_event_loop().call_soon(self.send, sender, "from Holon's loop")

    client = either.createActor(Client)
    assert [either.ask(client, "fetch", 30) for _ in range(3)] == [2, 3, 4]
    assert either.ask(client, 1, 30) == "from Holon's loop"


async def test_messages_of_one_class_may_need_either_loop() -> None:
    class Client(ActorTypeDispatcher):
        def receiveMsg_str(self, msg: str, sender: Any) -> None:
            if msg == "own":
                self.send(sender, by_run(msg))
            else:
                asyncio.get_running_loop().call_soon(self.send, sender, msg)

    async with holon_actors.ActorSystem("mixed") as system:
        client = system.spawn(adapted(Client))
        for text in ("shared", "own", "shared", "own"):
            assert await client.ask(text, 30) == text


def test_an_exit_handler_may_run_a_loop(either: ActorSystem) -> None:
    class Closer(Actor):
        def receiveMessage(self, msg: Any, sender: Any) -> None:
            self.send(sender, by_run("closed"))

    assert either.ask(either.createActor(Closer), ActorExitRequest(), 30) == "closed"


@pytest.mark.parametrize("decorate", [troupe(), initializing_messages([("port", int)])])
def test_a_decorated_handler_may_run_a_loop(simple: ActorSystem, decorate: Any) -> None:
    @decorate
    class Client(ActorTypeDispatcher):
        def receiveMsg_str(self, msg: str, sender: Any) -> None:
            self.send(sender, by_run(msg))

    client = simple.createActor(Client)
    simple.tell(client, "early")
    assert simple.ask(client, 80, 30) == "early"


class Helper(ActorTypeDispatcher):
    def __init__(self, requirements: dict[str, Any]) -> None:
        asyncio.get_running_loop()
        self.send(requirements["parent"], "helper")

    def receiveMsg_int(self, msg: int, sender: Any) -> None:
        self.send(sender, msg)


@pytest.mark.parametrize("name", [None, "helper"])
def test_the_first_attempt_of_a_constructor_leaves_nothing(either: ActorSystem, name: Any) -> None:
    class Connector(Actor):
        def __init__(self) -> None:
            self.send(self.myAddress, "self")
            self.helper = self.createActor(Helper, {"parent": self.myAddress}, name)
            self.seen = by_run([])

        def receiveMessage(self, msg: Any, sender: Any) -> None:
            if msg == "report":
                self.client = sender
                self.send(self.helper, 1)
            elif msg == 1:
                self.send(self.client, self.seen)
            else:
                self.seen.append(msg)

    connector = either.createActor(Connector)
    assert either.ask(connector, "report", 30) == ["self", "helper"]
    parents = [actor.path.rpartition("/helper") for actor in either.holon.snapshot()]
    assert sum(parent == connector.path and "/" not in rest for parent, _, rest in parents) == 1
