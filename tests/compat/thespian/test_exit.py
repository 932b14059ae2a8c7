"""An `ActorExitRequest` takes effect after the messages before it."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

import holon_actors
from holon_actors.compat.thespian import Actor, ActorAddress, ActorExitRequest, ActorSystem

pytestmark = pytest.mark.system

ITEMS = list(range(10))


class Echo(Actor):
    def receiveMessage(self, msg: Any, sender: ActorAddress) -> None:
        if isinstance(msg, tuple):
            self.send(*msg)


class NativeEcho(holon_actors.Actor):
    async def receive(self, message: Any, sender: Any) -> None:
        await asyncio.sleep(0)
        self.tell(*message)


class Delegator(Actor):
    """Takes a list of classes. Each creates the next, and the last one reports the items."""

    def receiveMessage(self, msg: Any, sender: ActorAddress) -> None:
        if not isinstance(msg, list):
            return
        client, kind, *rest = msg
        client = client or sender
        child = self.createActor(kind)
        if rest:
            self.send(child, [client, *rest])
            return
        for item in ITEMS:
            self.send(child, (client, item))


class Starter(Actor):
    """Queues the work and the request to exit at once, so that the simple base has both too."""

    def receiveMessage(self, msg: Any, sender: ActorAddress) -> None:
        if isinstance(msg, list):
            recursive, *kinds = msg
            delegator = self.createActor(Delegator)
            self.send(delegator, [sender, *kinds])
            self.send(delegator, ActorExitRequest(recursive))


@pytest.mark.matrix
@pytest.mark.parametrize(
    "plan",
    [[True, Echo], [False, Echo], [True, NativeEcho], [True, Delegator, Echo]],
    ids=["child", "not recursive", "native child", "grandchild"],
)
def test_children_finish_the_work_that_they_got_before_the_exit(
    either: ActorSystem, plan: list[Any]
) -> None:
    either.tell(either.createActor(Starter), plan)
    for item in ITEMS:
        assert either.listen(30) == item
