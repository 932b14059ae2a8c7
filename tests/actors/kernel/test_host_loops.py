"""Actors on an event loop that its program nests, pauses, moves or replaces."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context

import pytest
from holon_transports.zeromq._readers import watch

from holon_actors import Actor, ActorSystem, AskTimeout, ConfigError, SystemNotRunning, blocking
from holon_actors.actors.kernel.asks import loop_asks
from holon_actors.actors.metrics import read_system
from tests.actors.kit import PATIENT, Echo


class Dialog(Actor):
    """Gives turns within a sync handler, as the event loop of a modal dialog does."""

    def __init__(self, notes):
        self.notes = notes

    def receive(self, actions, sender):
        self.notes.append("open")
        for action in actions:
            action()
            copy_context().run(self.system._dispatcher._give_turns)
        self.notes.append("close" if self.ref.is_alive else "close after the stop")


@pytest.mark.parametrize("has_metrics", [False, True])
async def test_messages_during_a_nested_loop_are_handled_after_it(has_metrics):
    notes = []
    async with ActorSystem("desk", **PATIENT) as system:
        if has_metrics:
            read_system(system)
        dialog = system.spawn(Dialog, notes)
        await dialog.ask([lambda: dialog.tell([])] * 2)
        await dialog.ask([])
    assert notes == ["open", "close"] * 4


@pytest.mark.parametrize("verb", ["stop", "kill"])
async def test_a_stop_behind_a_message_reaches_an_actor_in_its_nested_loop(verb):
    notes = []
    async with ActorSystem("desk", **PATIENT) as system:
        dialog = system.spawn(Dialog, notes)
        await dialog.ask([lambda: dialog.tell([]), getattr(dialog, verb)])
    assert notes == ["open", "close after the stop"]


@pytest.fixture
def paused_system():
    """A system with an actor and two pools, whose event loop is not running."""

    async def start():
        system = ActorSystem("paused", **PATIENT)
        system.spawn(Echo, name="actor")
        system.spawn_pool(Echo, name="pool")
        system.spawn_pool(Echo, name="queue", routing="first-free")
        return system

    with asyncio.Runner() as runner:
        system = runner.run(start())
        yield system
        runner.run(system.shutdown())


@pytest.mark.parametrize("name", ["actor", "pool", "queue"])
@pytest.mark.parametrize("timeout", [0, "1ms"])
@pytest.mark.parametrize("is_stream", [False, True])
def test_an_ask_times_out_if_the_loop_of_its_system_stands_still(
    paused_system, monkeypatch, name, timeout, is_stream
):
    async def ask(ref):
        await (anext(ref.stream([1], timeout)) if is_stream else ref.ask(1, timeout))

    monkeypatch.setattr(loop_asks, "_MARGIN_S", 0)
    with pytest.raises(AskTimeout, match=r"event loop of the system is not running.*loop_scope"):
        asyncio.run(ask(paused_system.lookup(f"/user/{name}")))


@pytest.mark.system
def test_an_ask_of_another_node_times_out_if_the_local_loop_stands_still(
    paused_system, monkeypatch
):
    async def find_remote_actor():
        return paused_system.ref("holon://gone@127.0.0.1:1/user/actor")

    ref = paused_system.loop.run_until_complete(find_remote_actor())
    monkeypatch.setattr(loop_asks, "_MARGIN_S", 0)
    with pytest.raises(AskTimeout, match="event loop of the system is not running"):
        asyncio.run(ref.ask(1, 0.001))


def test_a_loop_that_runs_in_steps_answers_an_ask_from_another_loop(paused_system):
    with asyncio.Runner() as caller:
        asking = caller.get_loop().create_task(paused_system.lookup("/user/actor").ask("hello"))
        while not asking.done():
            caller.run(asyncio.sleep(0))
            paused_system.loop.run_until_complete(asyncio.sleep(0))
    assert asking.result() == "hello"


def test_a_spawn_on_a_loop_that_has_moved_to_another_thread_raises(paused_system):
    async def spawn():
        paused_system.spawn(Actor)

    with ThreadPoolExecutor(1) as thread, pytest.raises(RuntimeError, match="another thread"):
        thread.submit(paused_system.loop.run_until_complete, spawn()).result()


async def test_a_blocking_system_rejects_a_policy_that_has_only_one_loop(monkeypatch):
    monkeypatch.setattr(asyncio, "new_event_loop", asyncio.get_running_loop)
    with pytest.raises(SystemNotRunning, match=r"before QtAsyncio\.run"):
        blocking.ActorSystem("window")


def test_a_link_names_what_its_event_loop_lacks(monkeypatch):
    monkeypatch.setitem(sys.modules, "tornado.platform.asyncio", None)
    with pytest.raises(ConfigError, match=r"add_reader, which AbstractEventLoop lacks.*qasync"):
        watch(asyncio.AbstractEventLoop(), 0, int, copy_context())
