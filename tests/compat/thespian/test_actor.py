"""The base classes of Thespian actors."""

from __future__ import annotations

import logging
from typing import Any

import pytest

from holon_actors.compat.thespian import (
    Actor,
    ActorAddress,
    ActorSystem,
    ActorTypeDispatcher,
    PoisonMessage,
    ThespianWatch,
    requireCapability,
)


class Fruit:
    pass


class Apple(Fruit):
    pass


class Basket(ActorTypeDispatcher):
    def receiveMsg_Fruit(self, msg: Fruit, sender: ActorAddress) -> None:
        self.send(sender, "basket: fruit")

    def receiveMsg_Apple(self, msg: Apple, sender: ActorAddress) -> Any:
        self.send(sender, "basket: apple")
        return self.SUPER


class Picky(Basket):
    def receiveMsg_Apple(self, msg: Apple, sender: ActorAddress) -> Any:
        self.send(sender, "picky: apple")
        return self.SUPER

    def receiveUnrecognizedMessage(self, msg: Any, sender: ActorAddress) -> None:
        self.send(sender, f"unknown: {msg}")


class Curious(Actor):
    """Sends back what it was told at its birth."""

    def __init__(self, capabilities: dict[str, Any], requirements: dict[str, Any]) -> None:
        self.told = (capabilities["colour"], requirements, self.globalName)

    def receiveMessage(self, msg: Any, sender: ActorAddress) -> None:
        if msg == "log":
            self.logger("fruit").warning("ripe")
        self.send(sender, self.told)


class Watching(Actor):
    def receiveMessage(self, msg: Any, sender: ActorAddress) -> Any:
        return ThespianWatch(msg)


def _answers(system: ActorSystem, actor: ActorAddress, message: Any) -> list[Any]:
    answers = [system.ask(actor, message)]
    while answers[-1] is not None:
        answers.append(system.listen())
    return answers[:-1]


def test_the_method_for_the_nearest_class_of_the_message_is_called(simple: ActorSystem) -> None:
    basket = simple.createActor(Basket)
    assert _answers(simple, basket, Fruit()) == ["basket: fruit"]
    assert _answers(simple, basket, "a stone") == []


def test_super_passes_on_to_the_actors_base_and_then_to_the_messages(simple: ActorSystem) -> None:
    picky = simple.createActor(Picky)
    assert _answers(simple, picky, Apple()) == ["picky: apple", "basket: apple", "basket: fruit"]
    assert _answers(simple, picky, "a stone") == ["unknown: a stone"]


def test_a_constructor_gets_capabilities_and_requirements_by_name(simple: ActorSystem) -> None:
    simple.updateCapability("colour", "red")
    curious = simple.createActor(Curious, {"size": 3}, globalName="cat")
    assert simple.ask(curious, "what?") == ("red", {"size": 3}, "cat")


def test_log_records_name_their_actor(
    simple: ActorSystem, caplog: pytest.LogCaptureFixture
) -> None:
    simple.updateCapability("colour", "red")
    curious = simple.createActor(Curious)
    with caplog.at_level(logging.WARNING, "fruit"):
        simple.ask(curious, "log")
    assert [vars(record)["actorAddress"] for record in caplog.records] == [str(curious)]


def test_an_actor_without_receive_message_sends_all_messages_back(simple: ActorSystem) -> None:
    poison = simple.ask(simple.createActor(Actor), "hello")
    assert poison == PoisonMessage("hello")
    assert "Actor does not override receiveMessage" in str(poison)


def test_watching_file_descriptors_is_refused(simple: ActorSystem) -> None:
    poison = simple.ask(simple.createActor(Watching), [0])
    assert "use a Holon actor" in poison.details


def test_each_required_capability_has_to_suit() -> None:
    @requireCapability("gpu")
    @requireCapability("colour", "red")
    class Painter(Actor):
        pass

    suits: Any = vars(Painter)["actorSystemCapabilityCheck"]
    assert suits({"gpu": 1, "colour": "red"}, {})
    assert not suits({"gpu": 0, "colour": "red"}, {})
    assert not suits({"gpu": 1, "colour": "blue"}, {})
