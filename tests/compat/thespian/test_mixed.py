"""Thespian actors and actors of Holon in one system, and references that are addresses."""

from __future__ import annotations

import pickle
from typing import Any

import pytest

from holon_actors import Actor as HolonActor
from holon_actors import ActorRef, ActorStopped, blocking
from holon_actors import ActorSystem as HolonSystem
from holon_actors.compat.thespian import (
    Actor,
    ActorAddress,
    ActorExitRequest,
    ActorSystem,
    ActorTypeDispatcher,
    adapted,
)


class Doubler(ActorTypeDispatcher):
    """Sends the double of a number to the sender."""

    def receiveMsg_int(self, msg: int, sender: ActorAddress) -> None:
        self.send(sender, msg * 2)

    def receiveMsg_list(self, msg: list[Any], sender: ActorAddress) -> None:
        raise ValueError("a list has no double")

    def receiveMsg_ActorAddress(self, msg: ActorAddress, sender: ActorAddress) -> None:
        self.send(msg, {sender: "introduced"}[msg])


class Squarer(HolonActor):
    """Answers with the square of the double of a number, or introduces itself to an actor."""

    def __init__(self, doubler: ActorRef[Any] | None = None) -> None:
        self.doubler = doubler
        self.greeting: Any = None

    async def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        match message:
            case "greeting":
                return self.greeting
            case str():
                self.greeting = message
                return None
            case ActorAddress():
                self.tell(message, self.ref)
                return None
        if self.doubler is not None:
            message = await self.ask(self.doubler, message)
        self.reply(message**2)
        return None


class Delegating(Actor):
    """Has a child, an actor of Holon, work out the answer."""

    asker: ActorAddress
    helper: ActorAddress | None = None

    def receiveMessage(self, msg: Any, sender: ActorAddress) -> None:
        if sender == self.helper:
            self.send(self.asker, (msg, str(sender)))
        elif isinstance(msg, int):
            self.asker = sender
            self.helper = self.createActor(Squarer)
            self.send(self.helper, msg)


@pytest.mark.slow
async def test_an_actor_of_holon_asks_a_thespian_actor() -> None:
    async with HolonSystem("mixed") as system:
        doubler = system.spawn(adapted(Doubler), name="doubler")
        assert await doubler.ask(4) == 8
        assert await system.spawn(Squarer, doubler).ask(3) == 36
        assert doubler.path == "/user/doubler"


async def test_an_ask_raises_what_the_thespian_actor_raises() -> None:
    async with HolonSystem("mixed") as system:
        doubler = system.spawn(adapted(Doubler))
        with pytest.raises(ValueError, match="a list has no double"):
            await doubler.ask([])
        assert system.statistics().failures == 1
        assert await doubler.ask(1) == 2


async def test_an_ask_ends_with_the_actor_that_has_not_answered() -> None:
    async with HolonSystem("mixed") as system:
        doubler = system.spawn(adapted(Doubler))
        with pytest.raises(ActorStopped):
            await doubler.ask(ActorExitRequest())


async def test_children_outlive_an_adapted_parent_that_exits_alone() -> None:
    class Parent(Actor):
        def receiveMessage(self, msg: Any, sender: ActorAddress) -> None:
            if msg == "child":
                self.send(sender, self.createActor(Doubler))

    async with HolonSystem("mixed") as system:
        parent = system.spawn(adapted(Parent))
        child: Any = await parent.ask("child")
        parent.tell(ActorExitRequest(recursive=False))
        assert await child.ask(2) == 4
        assert system.statistics().dead_letters == 0
        child.tell(ActorExitRequest())
        assert await parent.wait_stopped() == "stopped"


def test_a_program_shares_its_system_with_thespian_actors() -> None:
    with blocking.ActorSystem("shared") as holon:
        thespian = ActorSystem(holon, transientUnique=True)
        doubler = thespian.createActor(Doubler)
        assert holon.spawn(Squarer, doubler).ask(2) == 16
        squarer = thespian.createActor(Squarer)
        assert thespian.ask(squarer, 5, 30) == 25
        assert thespian.ask(doubler, 5, 30) == 10
        thespian.shutdown()
        assert not doubler.is_alive
        assert holon.spawn(Squarer).ask(2) == 4


@pytest.mark.system
def test_a_reference_of_holon_is_an_address(either: ActorSystem) -> None:
    doubler = either.createActor(Doubler)
    ref = either.holon.spawn(Squarer)
    ref.tell(doubler)
    while ref.ask("greeting") != "introduced":
        pass  # the actors are still talking to each other
    assert isinstance(ref.ref, ActorAddress)


def test_an_address_equals_the_reference_and_is_a_key(simple: ActorSystem) -> None:
    address = simple.createActor(Doubler)
    ref = simple.holon.lookup(address.path)
    assert ref is not None
    assert address == ref.ref
    assert ref.ref == address
    assert ref.ref in {address: 1}
    assert address.actorAddressString == str(address)
    assert address != simple.createActor(Doubler)


@pytest.mark.system
def test_an_actor_of_holon_can_be_a_child_of_a_thespian_actor(either: ActorSystem) -> None:
    parent = either.createActor(Delegating)
    answer, helper = either.ask(parent, 7, 30)
    assert answer == 49
    assert helper.startswith(f"{parent}/squarer")


async def test_an_address_survives_pickling_inside_its_system() -> None:
    async with HolonSystem("mixed") as system:
        address = ActorAddress(system.spawn(adapted(Doubler)))
        copy = pickle.loads(pickle.dumps(address))
        assert copy == address
        assert await copy.ask(21) == 42


def test_only_thespian_actors_can_be_adapted() -> None:
    with pytest.raises(TypeError, match="Squarer"):
        adapted(Squarer)  # type: ignore[arg-type]
