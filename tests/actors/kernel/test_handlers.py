"""Methods with `@handler` as the messages of actors."""

from __future__ import annotations

import asyncio
import dataclasses
import functools
import pickle
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypedDict

import pytest
from holon_transports import CodecError
from holon_transports.codec import dumps, loads, wire_name
from hypothesis import find, strategies

from holon_actors import (
    Actor,
    ActorSystem,
    ConfigError,
    MessageUnhandled,
    Request,
    Supervisor,
    handler,
)
from holon_actors.testing import Simulation
from tests.actors.kit import PATIENT
from tests.support.waiting import until

DISPATCHERS = ["loop", "thread", pytest.param("process", marks=pytest.mark.system)]


class Till(Actor):
    total = 0

    @dataclass
    class Drawer:
        coins: int

    @handler
    def add(self, cents: int = 1) -> int:
        self.total += cents
        return self.total

    @handler
    async def sell(self, item: Item, /, *, count: int = 1) -> Receipt:
        await asyncio.sleep(0)
        return Receipt(self.add(item.cents * count))

    @handler
    def tag(self, tags: list[str] = [], note: str = None) -> list[str]:  # noqa: B006, RUF013
        tags.append("seen")
        return tags

    @handler
    def who(self, *, sender: Any = None) -> Any:
        return sender

    @handler(name="tests.till.Open", aliases=["tests.till.Unlock"])
    def open(self, shift: Shift) -> Drawer:
        return self.Drawer(len(shift["clerk"].name))


@dataclass
class Item:
    cents: int


@dataclass
class Receipt:
    total: int


@dataclass
class Clerk:
    name: str


class Shift(TypedDict):
    clerk: Clerk


class Doubling(Till):
    def add(self, cents: int = 1) -> int:
        return super().add(2 * cents)


class Tripling(Till):
    @handler
    def add(self, cents: int = 1, *, sender: Any = None) -> int:
        return super().add(3 * cents)


class SyncReceive(Till):
    def receive(self, message: Any, sender: Any) -> Any:
        return "pong" if message == "ping" else super().receive(message, sender)


class AsyncReceive(Till):
    async def receive(self, message: Any, sender: Any) -> Any:
        return "pong" if message == "ping" else super().receive(message, sender)


class Pinged(Actor):
    async def receive(self, message: Any, sender: Any) -> Any:
        return "pong" if message == "ping" else super().receive(message, sender)


class InheritedReceive(Pinged, Till):
    pass


class Becoming(Till):
    def started(self) -> None:
        self.become(self.serve)

    async def serve(self, message: Any, sender: Any) -> Any:
        return "pong" if message == "ping" else super().receive(message, sender)


@pytest.mark.parametrize("dispatcher", DISPATCHERS)
async def test_sync_and_async_methods_handle_their_messages(
    system: ActorSystem, dispatcher: str
) -> None:
    till = system.spawn(Till, dispatcher=dispatcher)
    till.tell(Till.add(5))
    assert await till.ask(Till.add(cents=2)) == 7
    assert await till.ask(Till.sell(Item(10), count=2)) == Receipt(27)
    assert await till.ask(Till.who()) is None
    assert await till.ask(Till.who(), sender=system.spawn(Actor, name="ada")) is not None


@pytest.mark.system
async def test_the_classes_in_the_hints_cross_a_link() -> None:
    async with (
        ActorSystem("shop", bind="tcp://127.0.0.1:0", **PATIENT) as shop,
        ActorSystem("client", **PATIENT) as client,
    ):
        till = client.ref(str(shop.spawn(Till).address))
        for _ in range(100):
            till.tell(Till.add(1))
        assert await till.ask(Till.sell(Item(3))) == Receipt(103)
        assert await till.ask(Till.open({"clerk": Clerk("Ada")})) == Till.Drawer(3)


def test_timers_take_the_messages_in_a_simulation() -> None:
    class Ticking(Till):
        def started(self) -> None:
            self.schedule(10, Till.sell(Item(1)), every=10)

    async def main(sim: Simulation) -> None:
        till = sim.node("app").spawn(Ticking)
        await asyncio.sleep(35)
        assert await till.ask(Till.add(0)) == 3

    Simulation().run(main)


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
@pytest.mark.parametrize("cls", [SyncReceive, AsyncReceive, InheritedReceive, Becoming])
async def test_an_own_receive_passes_the_other_messages_on(
    system: ActorSystem, cls: type[Actor], dispatcher: str
) -> None:
    till = system.spawn(cls, dispatcher=dispatcher)
    assert await till.ask("ping") == "pong"
    assert await till.ask(Till.add(2)) == 2
    assert await till.ask(Till.sell(Item(3))) == Receipt(5)
    with pytest.raises(MessageUnhandled):
        await till.ask("add")


async def test_an_override_handles_the_message_of_its_base(system: ActorSystem) -> None:
    class Both(Doubling, Tripling):
        pass

    for cls, total in ((Doubling, 2), (Tripling, 3), (Both, 6)):
        assert cls.add is Till.add
        assert await system.spawn(cls).ask(Till.add()) == total


async def test_a_mixin_gives_handlers_to_a_supervisor(system: ActorSystem) -> None:
    class Health:
        @handler
        def health(self) -> str:
            return "fine"

    built_before_any_actor = Health.health()

    class Boss(Health, Supervisor):
        pass

    assert await system.spawn(Boss, children=[]).ask(built_before_any_actor) == "fine"


async def test_a_message_of_an_unrelated_class_is_unhandled(system: ActorSystem) -> None:
    class Abacus(Actor):
        @handler
        def add(self, cents: int = 1) -> int:
            return cents

    with pytest.raises(MessageUnhandled, match=r"Till\.add"):
        await system.spawn(Abacus).ask(Till.add())


async def test_a_class_that_is_defined_again_shares_its_messages(system: ActorSystem) -> None:
    class Meter(Actor):
        @handler
        def read(self, scale: int) -> int:
            return scale

    first = Meter

    class Meter(Actor):
        @handler
        def read(self, scale: int, offset: int = 10) -> int:
            return scale + offset

    assert await system.spawn(first).ask(Meter.read(1)) == 1
    assert await system.spawn(Meter).ask(first.read(1)) == 11
    assert loads(dumps(first.read(1))) == Meter.read(1)


def test_a_message_is_a_frozen_request_with_a_wire_name() -> None:
    message = Till.add(5)
    assert isinstance(message, Request)
    assert repr(message) == "Till.add(cents=5)"
    assert pickle.loads(pickle.dumps(message)) == message
    assert wire_name(Till.add) == f"{__name__}.Till.add"
    assert wire_name(Till.open) == "tests.till.Open"
    assert dataclasses.fields(Till.who) == ()
    with pytest.raises(dataclasses.FrozenInstanceError):
        message.cents = 6


def test_a_mutable_default_is_copied_for_each_message() -> None:
    assert [Till().receive(Till.tag(), None) for _ in range(2)] == [["seen"], ["seen"]]


def test_received_arguments_are_checked_against_the_hints() -> None:
    assert loads(dumps(Till.tag())).note is None
    with pytest.raises(CodecError, match="int is declared here, str was sent"):
        loads(dumps(Till.add("five")))


@pytest.mark.slow
@pytest.mark.full
def test_hypothesis_builds_messages_from_the_hints() -> None:
    assert find(strategies.builds(Till.sell), lambda _: True) == Till.sell(Item(0))


def test_wrong_arguments_fail_in_the_caller() -> None:
    with pytest.raises(TypeError, match=r"Till\.add\(\) got an unexpected keyword argument"):
        Till.add(euros=1)
    for args, kwargs in (((), {}), ((5,), {}), ((), {"cents": 5})):
        with pytest.raises(TypeError, match=r"super\(\)\.add"):
            Till.add(Doubling(), *args, **kwargs)


@pytest.mark.parametrize(
    ("name", "method", "problem"),
    [
        ("many", handler(lambda self, *items: 0), r"cannot take \*items"),
        ("many", handler(lambda self, **items: 0), r"cannot take \*\*items"),
        ("many", handler(staticmethod(lambda cents: 0)), "takes self"),
        ("stop", handler(lambda self: 0), "Actor uses this name"),
        ("add", lambda self, cents=2: 0, "same parameters and defaults"),
        ("add", handler(lambda self, euros=1: 0), "same parameters and defaults"),
        ("add", handler(name="other")(lambda self, cents=1: 0), "set name= and aliases= in Till"),
    ],
)
def test_a_mistake_fails_when_the_class_is_defined(name: str, method: Any, problem: str) -> None:
    with pytest.raises(ConfigError, match=problem):
        type("Mistaken", (Till,), {name: method})


SCRIPT = """
import threading
from dataclasses import dataclass
from holon_actors import Actor, blocking, handler

@dataclass
class Area:
    size: int

class Shape(Actor):
    @handler
    async def area(self, side: int, *, scales: list = [1], unit: "str" = None) -> Area:
        return Area(side * scales[0])

class Square(Shape):
    async def receive(self, message, sender):
        return super().receive(message, sender)

    async def area(self, side, *, scales=[1], unit=None):
        return await super().area(side * side)

    @handler
    async def delegate(self, side: int):
        return await self.ask(self.spawn(Shape), Shape.area(side))

class Unpicklable(Actor):
    lock = threading.Lock()

    @handler
    def locked(self):
        return self.lock.locked()

if __name__ == "__main__":
    with blocking.ActorSystem("shapes", ask_timeout=60) as system:
        square = system.spawn(Square, dispatcher="process")
        print(square.ask(Shape.area(3)), square.ask(Square.delegate(4)))
"""


@pytest.mark.system
@pytest.mark.parametrize("header", ["", "from __future__ import annotations"])
def test_a_class_of_a_script_runs_in_a_process(tmp_path: Path, header: str) -> None:
    script = tmp_path / "shapes.py"
    script.write_text(header + SCRIPT)
    done = subprocess.run([sys.executable, script], capture_output=True, text=True, check=False)
    assert (done.stderr, done.stdout) == ("", "Area(size=9) Area(size=4)\n")


async def test_a_descriptor_below_a_handler_is_named_and_bound(system: ActorSystem) -> None:
    class Labelled:
        """A decorator that needs its name and its instance, as `cachedmethod` does."""

        def __init__(self, function: Any) -> None:
            functools.update_wrapper(self, function)
            self.function = function

        def __set_name__(self, owner: type, name: str) -> None:
            self.label = name

        def __get__(self, instance: Any, owner: Any = None) -> Any:
            return lambda *args: (self.label, self.function(instance, *args))

        def __call__(self, *args: Any) -> Any:
            raise TypeError("the method was not bound")

    class Doubler(Actor):
        @handler
        @Labelled
        def double(self, number: int) -> int:
            return 2 * number

    assert await system.spawn(Doubler).ask(Doubler.double(2)) == ("double", 4)


async def test_a_failed_pipe_is_logged_if_no_method_handles_it(
    system: ActorSystem, caplog: pytest.LogCaptureFixture
) -> None:
    async def download() -> None:
        raise ConnectionError("no route")

    class Fetcher(Actor):
        @handler
        def fetch(self) -> str:
            self.pipe_to_self(download())

        def log(self, line: str) -> None:
            """Hide the property of `Actor`, as a class may."""
            return "started"

    fetcher = system.spawn(Fetcher)
    await fetcher.ask(Fetcher.fetch())
    await until(lambda: "a pipe has failed: ConnectionError('no route')" in caplog.text)
    assert fetcher.is_alive
