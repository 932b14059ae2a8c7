"""What a stored actor's slow turns log. Each handler blocks for longer than `slow_handler`."""

import asyncio
import time

import pytest

from holon_actors import Actor, ActorSystem, Terminated, handler, transact
from holon_actors.stored.inbox.wake import Wake
from tests.stored.kit import Account
from tests.support.waiting import until

pytestmark = pytest.mark.system

SLOW_S = 0.05


class Helper(Actor):
    def receive(self, message, sender):
        self.stop()


class Slow(Account):
    @handler
    def block(self) -> None:
        time.sleep(2 * SLOW_S)

    @handler
    def watch_helper(self) -> None:
        helper = self.spawn(Helper)
        self.watch(helper)
        helper.tell("stop")

    def receive(self, message, sender):
        if isinstance(message, Terminated):
            return self.block()
        return super().receive(message, sender)


@pytest.fixture
async def system():
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    async with ActorSystem("slow", slow_handler=SLOW_S, ask_timeout=60) as system:
        system.cluster.host(Slow, store=":memory:")
        yield system
    assert errors == []


async def test_a_slow_signal_gets_a_warning_and_raises_nothing_in_the_loop(system, caplog):
    await system.cluster.ref(Slow, "ada").ask(Slow.watch_helper())
    await until(lambda: "handling Terminated" in caplog.text)


async def test_the_slow_handler_of_a_stored_message_is_named(system, caplog):
    await system.cluster.ref(Slow, "ada").send(Slow.block(), id="once")
    await until(lambda: "handling block" in caplog.text.replace("Slow.", ""))


async def test_the_slow_handler_of_a_transaction_gets_advice_that_it_can_follow(system, caplog):
    ada, bob = system.cluster.ref(Slow, "ada"), system.cluster.ref(Slow, "bob")
    await transact((ada, Slow.add(1)), (bob, Slow.block()))
    await until(lambda: "do the slow work before a call of transact" in caplog.text)


async def test_a_turn_without_a_handler_is_not_blamed_on_one(system, caplog):
    await system.cluster.ref(Slow, "ada").ask(Slow.add(1))
    (host,) = system._keyed_actors.list_hosts()
    cell = host.slots["ada"].state.instance.cell
    caplog.clear()
    with cell.showing_as_current((Wake(), None, None)):
        system._blocked(cell, 3_600.0, 1)
    assert "blocked the event loop" not in caplog.text
