"""The message of another class's handler fails its sender, and holds up no recipient."""

from dataclasses import dataclass
from typing import Any

import pytest

from holon_actors import ConfigError, Entity, StoredActor, handler
from holon_actors.testing import TestEngine


@dataclass
class Total:
    cents: int = 0


class Settling:
    @handler
    def settle(self, cents: int) -> int:
        self.state.cents += cents
        return self.state.cents


class Org(Settling, StoredActor[Total]):
    pass


class OrgEntity(Settling, Entity[Total]):
    pass


class LaterOrg(Org, name="Org"):
    @handler
    def double(self) -> None:
        self.state.cents *= 2


class Sink(StoredActor[Total]):
    def receive(self, message, sender):
        self.state.cents += 1
        return self.state.cents


CLASSES = {cls.__name__: cls for cls in (Org, OrgEntity, Sink)}


class Endpoint(StoredActor[Total]):
    @handler
    def publish(self) -> None:
        pass

    @handler
    def pass_on(self, class_name: str, message: Any) -> None:
        self.send(CLASSES[class_name].ref("big"), message)

    @handler
    def plan(self, message: Any) -> None:
        self.remind("later", message, after=1)


@pytest.fixture
def engine():
    with TestEngine(entities=[LaterOrg, OrgEntity, Sink, Endpoint]) as engine:
        yield engine


@pytest.mark.parametrize("cls", [Org, OrgEntity])
def test_a_send_of_a_message_without_a_handler_is_refused(engine, cls):
    text = f"{cls.__name__} has no handler for Endpoint.publish"
    with pytest.raises(ConfigError, match=text):
        engine.ref(Endpoint, "a").ask(Endpoint.pass_on(cls.__name__, Endpoint.publish()))
    with pytest.raises(ConfigError, match=text):
        engine.ref(cls, "big").send(Endpoint.publish())


def test_a_reminder_without_a_handler_is_refused(engine):
    with pytest.raises(ConfigError, match=r"Endpoint has no handler for Settling\.settle"):
        engine.ref(Endpoint, "a").ask(Endpoint.plan(Org.settle(1)))


def test_a_class_with_its_own_receive_takes_any_message(engine):
    engine.ref(Endpoint, "a").ask(Endpoint.pass_on("Sink", Endpoint.publish()))
    assert engine.ref(Sink, "big").ask("count") == 2


def test_a_base_class_names_the_recipient_for_a_subclass_of_the_same_name(engine):
    for message in (Org.settle(7), LaterOrg.double()):
        engine.ref(Endpoint, "a").ask(Endpoint.pass_on("Org", message))
    assert engine.ref(LaterOrg, "big").ask(Org.settle(0)) == 14
