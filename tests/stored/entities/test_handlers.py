"""Methods with `@handler` as the messages of entities."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

import pytest
from holon_transports.codec import wire_name

from holon_actors import (
    ConfigError,
    DurableEngine,
    Entity,
    MessageUnhandled,
    Rejected,
    flow,
    handler,
    needs,
    resource,
)
from holon_actors.stored.inbox.messages import JsonMessage
from holon_actors.testing import TestEngine


@resource
def exchange_rate() -> int:
    return 3


@dataclass
class Coins:
    count: int = 0
    giver: str = ""


class Purse(Entity[Coins], name="purses"):
    @handler
    def put(self, count: int, *, sender: Any = None) -> int:
        self.state.count += count
        self.state.giver = "" if sender is None else sender.key
        return self.state.count

    @handler
    async def give(self, to: str, count: int) -> None:
        self.send(Purse.ref(to), Purse.put(count))
        await asyncio.sleep(0)
        if self.put(-count) < 0:
            raise Rejected("too few coins")

    @handler
    def worth(self, rate: Annotated[int, needs(exchange_rate)], fee: int) -> Worth:
        return Worth(self.state.count * rate - fee, self.state.giver)

    @handler
    def save(self, rate: int = needs(exchange_rate)) -> None:
        self.remind("interest", Purse.put(rate), after="1h")


@dataclass
class Worth:
    cents: int
    giver: str


class AuditedPurse(Purse):
    async def receive(self, message: Any, sender: Any) -> Any:
        self.emit(message)
        return super().receive(message, sender)


@pytest.mark.parametrize("cls", [Purse, AuditedPurse])
def test_asks_sends_and_reminders_reach_the_methods(cls: type[Purse]) -> None:
    with TestEngine(entities=[Purse, AuditedPurse]) as engine:
        ada = engine.ref(cls, "ada")
        ada.send(Purse.put(10))
        assert ada.ask(Purse.give("bob", 4)) is None
        ada.ask(Purse.save())
        engine.advance("2h")
        assert ada.ask(Purse.put(0)) == 9
        assert engine.ref(Purse, "bob").ask(Purse.worth(1)) == Worth(11, "ada")
        with pytest.raises(MessageUnhandled):
            ada.ask("put")


@pytest.mark.parametrize("cls", [Purse, AuditedPurse])
async def test_an_error_of_an_async_method_undoes_its_turn(cls: type[Purse]) -> None:
    async with DurableEngine(":memory:", entities=[cls]) as engine:
        ada = engine.ref(cls, "ada")
        with pytest.raises(Rejected):
            await ada.ask(Purse.give("bob", 7))
        assert await ada.ask(Purse.put(1)) == 1


def test_a_job_asks_with_the_message_of_a_method() -> None:
    @flow
    async def appraise(key: str) -> int:
        await Purse.ref(key).ask(Purse.put(2))
        return (await Purse.ref(key).ask(Purse.worth(fee=1))).cents

    with TestEngine([appraise], entities=[Purse]) as engine:
        assert engine.submit(appraise, "ada").result() == 5


@pytest.mark.parametrize("name", ["put", "Purse.put", "purses.put"])
def test_a_tool_names_the_method(name: str) -> None:
    with TestEngine(entities=[Purse]) as engine:
        assert engine.ref(Purse, "ada").ask(JsonMessage(f'{{"type": "{name}", "count": 2}}')) == 2


@pytest.mark.system
async def test_a_stored_message_survives_a_new_class_and_parameter(tmp_path: Path) -> None:
    class Jar(Entity[Coins], name="jars"):
        @handler
        def fill(self, count: int) -> None: ...

    assert wire_name(Jar.fill) == "jars.fill"
    async with DurableEngine(tmp_path / "jars.db") as client:
        await client.ref(Jar, "tips").send(Jar.fill(5))

    class Glass(Entity[Coins], name="jars"):
        @handler
        def fill(self, count: int, bonus: int = 100) -> int:
            self.state.count += count + bonus
            return self.state.count

    async with DurableEngine(tmp_path / "jars.db", entities=[Glass]) as host:
        assert await host.ref(Jar, "tips").ask(Jar.fill(1)) == 206


@pytest.mark.parametrize("name", ["delete", "state", "key"])
def test_a_name_of_entity_is_rejected(name: str) -> None:
    with pytest.raises(ConfigError, match="uses this name"):
        type("Mistaken", (Purse,), {name: handler(lambda self: 0)})


def test_a_failed_ask_does_not_skip_to_the_next_reminder() -> None:
    with TestEngine(entities=[Purse]) as engine:
        ada = engine.ref(Purse, "ada")
        ada.ask(Purse.save())
        for _ in range(20):
            with pytest.raises(Rejected):
                ada.ask(Purse.give("bob", 7))
        assert ada.ask(Purse.put(0)) == 0
