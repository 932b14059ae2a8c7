"""A reader that lacks the classes gets just what a server with them would show."""

from dataclasses import dataclass

import pytest
from pydantic import BaseModel, Field, field_serializer

from holon_actors import DurableEngine, Entity, StoredActor, handler, register_message
from holon_actors.persistence.codec import values
from tests.stored.kit import simulated

pytestmark = pytest.mark.slow


class MaskedUser(BaseModel):
    name: str = ""


@register_message
class MaskedUserWithHash(MaskedUser):
    hashed: str = ""


class MaskedLogin(BaseModel):
    user: MaskedUser = MaskedUser()
    password: str = Field("", exclude=True)
    card: str = ""

    @field_serializer("card")
    def _mask(self, card: str) -> str:
        return "***"


LOGIN = MaskedLogin(user=MaskedUserWithHash(name="Ada", hashed="h4sh"), password="pw", card="4111")
SHOWN = {"user": {"name": "Ada"}, "card": "***"}


class Member(StoredActor[MaskedLogin]):
    @handler
    def register(self) -> None:
        self.state = LOGIN.model_copy(deep=True)
        self.emit(LOGIN)


@dataclass
class Nothing:
    pass


class Greeter(Entity[Nothing]):
    def receive(self, message: str, sender) -> MaskedLogin:
        self.emit(LOGIN)
        return LOGIN


@pytest.fixture
def without_classes(monkeypatch):
    """Let readers by name see the names of classes that do not exist."""
    load = values.load_for_caller
    monkeypatch.setattr(
        values, "load_for_caller", lambda data: load(data.replace(b"Masked", b"Absent"))
    )


@simulated
async def test_a_listed_state_and_an_event_have_no_hidden_field(bank, without_classes):
    await bank.host_all(Member)
    await bank.ref(Member).ask(Member.register())
    cluster = bank.caller.cluster
    assert LOGIN.model_dump() == SHOWN
    assert [pair async for pair in cluster.list(Member)] == [("ada", LOGIN)]
    assert [pair async for pair in cluster.list("Member")] == [("ada", SHOWN)]
    assert [pair async for pair in bank.ref(Member).history()] == [(1, LOGIN)]
    assert [pair async for pair in cluster.ref("Member", "ada").history()] == [(1, SHOWN)]


async def test_the_reply_of_an_entity_has_no_hidden_field(without_classes):
    async with DurableEngine(":memory:", entities=[Greeter]) as engine:
        assert await engine.ref(Greeter, "ada").ask("hello") == LOGIN
        assert await engine.ref("Greeter", "ada").ask("hello") == SHOWN
