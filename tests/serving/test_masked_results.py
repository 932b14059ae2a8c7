"""What a serializer masks while a resource is open stays masked, whatever the resource changes."""

from contextvars import ContextVar
from dataclasses import dataclass
from types import SimpleNamespace

import msgpack
import pytest
from pydantic import BaseModel, Field, RootModel, computed_field, field_serializer

from holon_actors import flow, needs, resource
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import Response
from tests.integrations.http.kit import in_process
from tests.serving.test_returned_rows import post

language = ContextVar("language", default="none")
guests = []  # Unlike a context variable, this state cannot be restored for a second encoding.

MASKED = {"cardNumber": "**34", "id": 7, "link": "/de/7"}


@resource(scope="call")
def visit():
    token = language.set("de")
    guests.append("guest")
    actions = []
    yield actions
    guests.clear()
    language.reset(token)
    for action in actions:
        action()


class Card(BaseModel):
    number: str = Field("1234", serialization_alias="cardNumber")
    id: int | None = None

    @field_serializer("number")
    def mask(self, number) -> str:
        return f"**{number[2:]}" if guests else number

    @computed_field
    def link(self) -> str:
        return f"/{language.get()}/{self.id}"


class PlainCard:
    def __init__(self):
        self._number = "1234"
        self.id = None

    @property
    def number(self):
        return self._number


class View:
    def __init__(self, card):
        self.number = card.number
        self._wrapped = card

    @property
    def id(self):
        return self._wrapped.id


@dataclass
class Wallet:
    cards: list[Card]


def issuing(hint, wrap=lambda card: card, card_class=Card):
    def issue(number: int, *, actions=needs(visit)) -> hint:
        card = card_class()
        actions.append(lambda: setattr(card, "id", 7))
        return wrap(card)

    return issue


SHAPES = {
    "model": (issuing(Card), MASKED),
    "response": (issuing(Response[Card], Response), MASKED),
    "root": (issuing(RootModel[Card], RootModel[Card]), MASKED),
    "undeclared": (issuing(dict, lambda card: {1: (card,)}), {"1": [MASKED]}),
    "dataclass": (issuing(Wallet, lambda card: Wallet([card])), {"cards": [MASKED]}),
    "object": (issuing(Card, card_class=PlainCard), MASKED),
    "view": (issuing(Card, View), MASKED),
    "nested objects": (
        issuing(Wallet, lambda card: SimpleNamespace(cards=[card]), PlainCard),
        {"cards": [MASKED]},
    ),
}


@pytest.mark.parametrize(
    "headers", [{}, {"Idempotency-Key": "k"}, {"Accept": "application/msgpack"}]
)
@pytest.mark.parametrize("shape", SHAPES)
async def test_a_mask_stays_when_a_resource_sets_another_field(shape, headers):
    function, expected = SHAPES[shape]
    response = await post(function, 1, headers)
    body = msgpack.unpackb(response.content) if "Accept" in headers else response.json()
    assert body == expected


@pytest.mark.parametrize(
    "headers",
    [
        {"Content-Type": "application/octet-stream"},
        {"Content-Type": "application/octet-stream", "Accept": "*/*", "Idempotency-Key": "k"},
        {"Content-Type": "application/octet-stream", "Accept": "application/octet-stream"},
    ],
)
@pytest.mark.parametrize(("path", "body"), [("/scan", b"photo"), ("/issue", b"")])
async def test_a_mask_stays_when_the_request_is_declared_as_a_file(path, body, headers):
    def scan(photo: bytes, *, actions=needs(visit)) -> Card:
        return issuing(Card)(1, actions=actions)

    def issue(*, actions=needs(visit)) -> Card:
        return issuing(Card)(1, actions=actions)

    async with in_process({"/scan": scan, "/issue": issue}) as http:
        response = await http.post(path, content=body, headers=headers)
    assert response.json() == MASKED


@pytest.mark.system
async def test_a_mask_stays_over_grpc():
    issue = flow(issuing(dict, lambda card: {"card": card}), name="issue")
    async with GrpcServer(flows=[issue]) as server, GrpcClient(server.address) as client:
        assert await client.call("issue", 1) == {"card": MASKED}


async def test_a_mask_follows_its_item_to_another_position():
    async def cards(number: int, *, actions=needs(visit)) -> list[Card]:
        result = [Card(number="1111"), Card(number="2222")]
        actions.append(result.reverse)
        return result

    assert [card["cardNumber"] for card in (await post(cards)).json()] == ["**22", "**11"]


async def test_bytes_beside_a_mask_keep_their_escape():
    response = await post(issuing(dict, lambda card: {"card": card, "chip": b"hi", "owner": "Zoë"}))
    assert response.json() == {"card": MASKED, "chip": "aGk=", "owner": "Zoë"}
    assert rb'"\u0061Gk="' in response.content


async def test_an_unchanged_result_is_encoded_once_although_it_refers_to_its_resource():
    roles = []

    @resource(scope="call")
    def login():
        viewer = SimpleNamespace(role="guest")
        yield viewer
        viewer.role = None

    class Page(BaseModel):
        viewer: object = Field(exclude=True)

        @computed_field
        def role(self) -> str | None:
            roles.append(self.viewer.role)
            return self.viewer.role

    def page(number: int, *, viewer=needs(login)) -> Page:
        return Page(viewer=viewer)

    # How often one encoding reads a computed field is up to pydantic.
    Page(viewer=SimpleNamespace(role="guest")).model_dump_json()
    roles_of_one_encoding = roles.copy()
    roles.clear()

    assert (await post(page)).json() == {"role": "guest"}
    assert roles == roles_of_one_encoding


class Statement(BaseModel):
    id: int | None = None
    full: str = Field("1234", exclude=True)

    @computed_field
    def number(self) -> str:
        return f"**{self.full[2:]}" if guests else self.full

    @computed_field
    def url(self) -> str:
        return f"/statements/{self.id}"


STATEMENT = {"id": 7, "number": "**34", "url": "/statements/7"}


@pytest.mark.parametrize(
    ("hint", "wrap", "expected"),
    [
        (Statement, lambda value: value, STATEMENT),
        (Response[Statement], Response, STATEMENT),
        (RootModel[Statement], RootModel[Statement], STATEMENT),
        (list[Statement], lambda value: [value], [STATEMENT]),
        (dict, lambda value: {"a": (value,)}, {"a": [STATEMENT]}),
    ],
)
async def test_a_computed_field_keeps_its_mask_and_another_gets_the_new_id(hint, wrap, expected):
    assert (await post(issuing(hint, wrap, Statement), 1, {})).json() == expected
