"""A job whose ask of an entity has taken effect, and which the previous release takes over."""

import asyncio
import os
import sys
from dataclasses import dataclass, make_dataclass

import pytest

from holon_actors import flow, message
from holon_actors.durable import DurableEngine, Entity
from tests.support.last_release import THIS_VERSION

pytestmark = pytest.mark.system


# The deploy that crashes has renamed the class of the message.
_CLASS_NAME = "Deposit" if sys.argv[-1] == "crash" else "Add"
Add = message(name="shop.Add")(make_dataclass(_CLASS_NAME, [("cents", int)], frozen=True))


@dataclass
class Total:
    cents: int = 0


class Till(Entity[Total]):
    def receive(self, added: object, sender: object) -> int:
        self.state.cents += added.cents
        return self.state.cents


@flow
async def end_first_deploy() -> None:
    if sys.argv[-1] == "begin":
        os._exit(0)


@flow(durable=True)
async def pay() -> int:
    await Till.ref("main").ask(Add(1))
    await end_first_deploy()
    return await Till.ref("main").ask(Add(5))


async def _run(store, action):
    if action == "crash":
        from holon_actors.stored.callers.entity_asks import _EntityAsk

        _EntityAsk._read_reply = lambda *_: os._exit(0)  # The step is not recorded yet.
    async with DurableEngine(store, [pay], entities=[Till]) as engine:
        sys.stdout.write(str(await engine.execute(pay, id="job")))


def main():
    asyncio.run(_run(*sys.argv[1:]))


def test_the_previous_release_gets_the_first_reply(previous_release, tmp_path):
    from tests.durable.rollback.test_handovers import end_leases

    store = tmp_path / "jobs.db"
    for action in ("begin", "crash"):
        THIS_VERSION.run(__name__, str(store), action)
        asyncio.run(end_leases(store))
    assert previous_release.run(__name__, str(store), "finish") == "6"
