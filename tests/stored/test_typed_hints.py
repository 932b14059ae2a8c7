"""The type arguments of references and of stored actors change nothing at run time."""

from dataclasses import dataclass, field
from typing import Any, get_args, get_type_hints

import pytest
from pydantic import BaseModel, ValidationError, create_model

from holon_actors import ActorRef, Entity, MessageTo, StoredActor, StoredRef, blocking, handler
from holon_actors.durable import EntityRef
from holon_actors.stored.states.hint_checksums import checksums_of
from holon_actors.testing import TestEngine


@dataclass
class Joined:
    name: str


@dataclass
class Links:
    parent: StoredRef[Team] | None = None
    ledgers: list[EntityRef[Ledger]] = field(default_factory=list)


class LedgerLinks(BaseModel):
    team: StoredRef["Team"] | None = None  # Programs write both spellings.


class Team(StoredActor[Links, Joined]):
    @handler
    def link(self, parent: StoredRef[Team], ledger: EntityRef[Ledger]) -> None:
        self.state.parent = parent
        self.state.ledgers.append(ledger)
        self.emit(Joined(parent.key))

    @handler
    def read(self) -> Links:
        return self.state

    @handler
    def forward(self, ledger: EntityRef[Ledger], message: MessageTo[Ledger]) -> None:
        self.send(ledger, message)


class Ledger(Entity[LedgerLinks, Joined]):
    @handler
    def assign(self, team: StoredRef[Team]) -> None:
        self.state.team = team

    @handler
    def read(self) -> StoredRef[Team] | None:
        return self.state.team


@pytest.mark.parametrize("cls", [StoredRef, EntityRef, blocking.StoredRef, blocking.EntityRef])
def test_a_hint_has_the_same_checksums_with_and_without_the_class(cls):
    assert checksums_of(list[cls[Team]] | None) == checksums_of(list[cls] | None)


@pytest.mark.parametrize("cls", [StoredRef, EntityRef, blocking.StoredRef, blocking.EntityRef])
def test_a_program_can_evaluate_the_hints_of_a_reference(cls):
    assert "message" in get_type_hints(cls.send)
    assert "return" in get_type_hints(cls.history)


def test_a_program_can_evaluate_the_hints_of_submit():
    assert "then" in get_type_hints(StoredActor.submit)


def test_the_hint_of_a_plain_reference_gains_no_argument():
    assert get_args(ActorRef[Any]) == (Any,)


@pytest.mark.parametrize("ref", [Team.ref("a"), Ledger.ref("a")])
def test_a_model_treats_a_field_alike_with_and_without_the_class(ref):
    cls = EntityRef if isinstance(ref, EntityRef) else StoredRef
    typed = create_model("Typed", ref=cls[Team])
    bare = create_model("Bare", ref=cls)

    assert typed(ref=ref).model_dump_json() == bare(ref=ref).model_dump_json()
    with pytest.raises(ValidationError):
        typed(ref=1)


async def test_states_and_messages_with_typed_references_are_stored_and_loaded():
    async with TestEngine(entities=[Team, Ledger]) as engine:
        team, ledger = engine.ref(Team, "a"), engine.ref(Ledger, "l")
        await team.ask(Team.link(Team.ref("root"), ledger))
        await team.ask(Team.forward(ledger, Ledger.assign(team)))
        await engine.advance("1h")  # The idle keys leave, and are loaded again.

        assert await team.ask(Team.read()) == Links(Team.ref("root"), [ledger])
        assert await ledger.ask(Ledger.read()) == team
        assert [event async for event in team.history()] == [(1, Joined("root"))]
