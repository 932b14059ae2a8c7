"""In a test, the code that runs beside the handlers of a stored actor can ask other keys."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors import StoredActor, handler, transact
from holon_actors.testing import TestEngine


@dataclass
class Count:
    total: int = 0


class Relay(StoredActor[Count]):
    @handler
    def add(self) -> int:
        self.state.total += 1
        return self.state.total

    @handler(concurrent=2)
    async def ask_beside(self) -> int:
        return await Relay.ref("other").ask(Relay.add())

    @handler(concurrent=2)
    async def transact_beside(self) -> int:
        (total,) = await transact((Relay.ref("other"), Relay.add()))
        return total

    @handler
    def ask_in_task(self) -> int:
        reply = self.defer_reply()

        async def ask_and_reply():
            reply.send(await Relay.ref("other").ask(Relay.add()))

        self.task = asyncio.create_task(ask_and_reply())


@pytest.mark.parametrize("name", ["ask_beside", "transact_beside", "ask_in_task"])
async def test_the_ask_of_a_test_may_wait_for_the_ask_of_such_code(name):
    async with TestEngine(entities=[Relay]) as engine:
        assert await engine.ref(Relay, "first").ask(getattr(Relay, name)(), timeout=30) == 1
