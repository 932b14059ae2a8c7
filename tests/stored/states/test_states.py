"""States of entities through changes of their classes."""

import asyncio
from collections import defaultdict
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from types import new_class
from typing import Any

import pytest
from pydantic import BaseModel, Field

from holon_actors import ConfigError, Request, flow, message
from holon_actors.durable import CodecError, DurableEngine, Entity, StateUnreadable
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import Name
from holon_actors.stored.states.class_codecs import make_codec
from holon_actors.stored.states.codec import STATE_BYTES_MAX
from tests.durable.bank import Account, Balance, action
from tests.durable.kit import simulated


def entity(state_class, upgrade=None, **options):
    """Return a class "Cart" that sets the fields in a message, and replies with all of them."""

    def receive(self, message, sender):
        for name, value in (message or {}).items():
            setattr(self.state, name, value)
        return dict(vars(self.state))

    members = {"receive": receive} | ({"upgrade": classmethod(upgrade)} if upgrade else {})
    return new_class("Cart", (Entity[state_class],), options, lambda body: body.update(members))


def state(**fields):
    made = [(name, hint, field(default=default)) for name, (hint, default) in fields.items()]
    return make_dataclass("State", made)


async def ask(world, cls, message=None):
    """Ask the cart on a host that runs only for that."""
    node = await world.start(entities=[cls])
    try:
        return await world.client.ref(cls, "c").ask(message)
    finally:
        await world.stop(node)


class Size(Enum):
    SMALL = "s"


@dataclass
class Line:
    size: Size
    price: Decimal
    at: datetime


LINE = Line(Size.SMALL, Decimal("1.10"), datetime(2026, 1, 1, tzinfo=UTC))


@simulated
async def test_old_code_writes_back_the_fields_of_new_code(world):
    old, new = entity(state(n=(int, 0))), entity(state(n=(int, 0), line=(Line | None, None)))
    await ask(world, old, {"n": 1})
    assert await ask(world, new, {"line": LINE}) == {"n": 1, "line": LINE}
    assert await ask(world, old, {"n": 2}) == {"n": 2}
    assert await ask(world, new) == {"n": 2, "line": LINE}


@simulated
async def test_a_state_class_may_become_a_model_and_its_own_code_always_reads_it(world):
    class Model(BaseModel):
        n: int = Field(default=0, ge=0)
        lines: list[Line] = []

    await ask(world, entity(state(n=(int, 0), lines=(list[Line], None))), {"n": 1, "lines": [LINE]})
    assert await ask(world, entity(Model), {"n": -1}) == {"n": -1, "lines": [LINE]}
    assert (await ask(world, entity(Model)))["n"] == -1


@simulated
async def test_upgrades_run_step_by_step_on_plain_values_and_are_stored_with_a_change(world):
    def upgrade(cls, stored, version):
        if version == 1:
            return {"cents": int(stored["line"]["price"] * 100)}
        return {"total": stored["cents"] + version}

    first, third = (
        entity(state(line=(Line, None))),
        entity(state(total=(int, 0)), upgrade, version=3),
    )
    await ask(world, first, {"line": LINE})
    assert await ask(world, third) == {"total": 112}
    assert await ask(world, first) == {"line": LINE}
    await ask(world, third, {"total": 5})
    with pytest.raises(StateUnreadable, match="version 3"):
        await ask(world, first)
    await world.start(entities=[third])
    assert await world.client.ref(first, "c").ask(None) == {"total": 5}


@dataclass
class ShortLine:
    size: Size
    price: Decimal


@pytest.mark.parametrize(("hint", "named"), [(int, "line"), (ShortLine, "line.at")])
@simulated
async def test_a_state_that_does_not_fit_is_left_alone_and_its_messages_wait(world, hint, named):
    good, bad = (entity(state(line=(each, None), n=(int, 0))) for each in (Line, hint))
    await ask(world, good, {"line": LINE})
    node = await world.start(entities=[bad])
    cart = world.client.ref(bad, "c")
    await cart.send({"n": 1})
    with pytest.raises(StateUnreadable, match="Cart 'c'") as raised:
        await cart.ask(None)
    assert raised.value.field == named
    await asyncio.sleep(5)
    await world.stop(node)
    assert await ask(world, good) == {"line": LINE, "n": 1}


@simulated
async def test_an_ordinary_method_may_be_named_upgrade(world):
    cls = entity(state(n=(int, 3)))
    cls.upgrade = lambda self, plan: None
    assert await ask(world, cls) == {"n": 3}


def test_classes_that_cannot_work_are_rejected_at_once():
    plain = state(n=(int, 0))
    for classes, text in [
        ([entity(plain), entity(plain)], "two stored actors"),
        ([entity(Line)], "'size' of Line needs a default"),
        ([entity(plain, version=2)], "upgrade"),
        ([entity(plain, lambda cls, stored, version: stored)], "never called.*version=2"),
        ([entity(plain, lambda cls, stored: stored, version=2)], "upgrade must take"),
        ([entity(dict)], "dataclass or a pydantic model"),
        ([type("Bare", (Entity,), {})], r"\[State\]"),
        ([int], "not a subclass"),
    ]:
        with pytest.raises(ConfigError, match=text):
            DurableEngine(":memory:", entities=classes)


def test_the_classes_of_events_and_replies_are_known_before_the_first_turn():
    @dataclass
    class Opened:
        by: str

    @dataclass
    class Receipt:
        number: int

    @message
    class Open(Request[Receipt]):
        pass

    def event_of(key):
        return Opened(key)

    class Door(Entity[Balance]):
        def receive(self, message, sender):
            if isinstance(message, Open):
                self.emit(event_of(self.key))

    stored = values.dump([Opened("ada"), Receipt(1)], any_class=True)  # by an earlier process
    DurableEngine(":memory:", entities=[Door])
    assert values.load(stored) == [Opened("ada"), Receipt(1)]


def test_the_classes_of_unhinted_replies_and_of_the_results_of_jobs_are_known():
    quote, payment = make_dataclass("Quote", ["cents"]), make_dataclass("Payment", ["cents"])

    def charge(cents):
        return payment(cents)

    charge.__annotations__["return"] = payment
    charging = flow(charge)

    class Order(Entity[Balance]):
        def receive(self, message, sender):
            self.submit(charging, 1, notify=True)
            return quote(1)

    stored = values.dump([quote(1), payment(1)], any_class=True)  # by other processes
    DurableEngine(":memory:", entities=[Order])
    assert values.load(stored) == [quote(1), payment(1)]


@simulated
async def test_a_handler_may_send_what_the_hints_of_an_entity_on_another_host_name(world):
    @dataclass
    class Reserve:
        count: int

    class Stock(Entity[Balance]):
        def receive(self, message: Reserve, sender):
            return message.count

    await world.start(entities=[Account])
    send = action(lambda self: self.send(Stock.ref("tea"), Reserve(1)) or "sent")
    assert await world.client.ref(Account, "ada").ask(send) == "sent"


@pytest.mark.slow
@simulated
async def test_a_state_that_new_code_makes_too_large_can_do_all_but_grow(world):
    old = entity(state(text=(str, "")))
    await ask(world, old, {"text": "x" * (STATE_BYTES_MAX - 100)})

    class Cart(entity(state(text=(str, ""), note=(str, "n" * 1_000)))):
        def started(self):
            pass

        def receive(self, message, sender):
            return self.delete() if message == "delete" else super().receive(message, sender)

    assert len((await ask(world, Cart))["note"]) == 1_000
    for size in (1_000, 900):
        await ask(world, Cart, {"note": "m" * size})
    with pytest.raises(CodecError, match="the limit is 1 MB"):
        await ask(world, Cart, {"note": "m" * 901})
    assert (await ask(world, Cart))["note"] == "m" * 900
    await ask(world, Cart, "delete")
    assert (await ask(world, Cart))["text"] == ""


@message(name="states.Credit")
class Credit:
    cents: int


@message(name="states.Debit")
class Debit:
    cents: int


@message(name="states.Refund")
class Refund(Credit):
    pass


@dataclass
class Index:
    words: dict[str, list[int]]
    count: int


def upgraded(hint, change, **fields):
    """Return a state with the fields `x` and `y`, after an upgrade that calls `change`."""

    def upgrade(cls, stored, version):
        change(stored)
        return stored

    made = state(x=(hint, None), y=(hint, None))
    data = make_codec(entity(made)).dump(made(**fields), {})
    return make_codec(entity(made, upgrade, version=2)).load(Name("Cart", "c"), data, 1).state


@pytest.mark.parametrize(
    ("hint", "second"), [(Credit | Debit, Debit), (Credit, Refund)], ids=["union", "subclass"]
)
def test_an_upgrade_that_changes_one_item_keeps_the_classes_of_all(hint, second):
    items = [second(1), Credit(2), second(3)]
    found = upgraded(list[hint], lambda stored: stored["x"][0].update(cents="5"), x=items)
    assert found.x == [second(5), Credit(2), second(3)]


def test_items_that_an_upgrade_moves_keep_their_classes_without_a_hint():
    found = upgraded(list[Any], lambda stored: stored["x"].insert(0, 7), x=[Credit(1), Debit(1)])
    assert found.x == [7, Credit(1), Debit(1)]


def test_fields_that_an_upgrade_swaps_keep_their_classes():
    found = upgraded(Any, lambda s: s.update(x=s["y"], y=s["x"]), x=Credit(1), y=Debit(1))
    assert (found.x, found.y) == (Debit(1), Credit(1))


def test_a_member_of_an_enum_stays_one_beside_what_an_upgrade_adds():
    found = upgraded(list[Size | str], lambda stored: stored["x"].append("x"), x=[Size.SMALL, "s"])
    assert found.x == [Size.SMALL, "s", "x"]


def test_a_defaultdict_stays_one_in_an_object_that_an_upgrade_changes():
    found = upgraded(Index, lambda s: s["x"].update(count=2), x=Index(defaultdict(list), 1))
    assert (found.x.count, found.x.words["new"]) == (2, [])


def test_an_item_that_an_upgrade_leaves_alone_is_validated_for_a_new_hint_of_its_class():
    def with_lines(hint):
        line = make_dataclass("Priced", [("price", hint)], namespace={"__module__": __name__})
        return line, state(lines=(list[line], None))

    def upgrade(cls, stored, version):
        stored["lines"].append({"price": 3})
        return stored

    line, old = with_lines(int)
    data = make_codec(entity(old)).dump(old([line(2)]), {})
    line, new = with_lines(Decimal)
    found = make_codec(entity(new, upgrade, version=2)).load(Name("Cart", "c"), data, 1).state
    assert [(type(each), type(each.price)) for each in found.lines] == [(line, Decimal)] * 2


@pytest.mark.parametrize(
    ("hint", "old", "new"),
    [
        (tuple[int, str], ("1", "2"), (1, "2")),
        (set[tuple[int]], {("1",)}, {(1,)}),
        (list[Decimal], [1.5], [Decimal("1.5")]),
    ],
)
def test_an_untouched_field_is_converted_for_its_new_hint(hint, old, new):
    def upgrade(_, stored, version):
        return {"x": stored["x"] | {"name": "new"}}

    before = state(x=(dict[str, Any], None))
    data = make_codec(entity(before)).dump(before({"name": "old", "value": old}), {})
    after = state(x=(make_dataclass("Named", [("name", str), ("value", hint)]), None))
    loaded = make_codec(entity(after, upgrade, version=2)).load(Name("Cart", "c"), data, 1)
    assert loaded.state.x.value == new


@pytest.mark.parametrize("is_nested", [False, True])
def test_a_new_field_is_no_rename_of_one_that_the_last_writer_has_lacked(is_nested):
    def deploy(*names):
        profile = make_dataclass("Profile", [(name, str, "") for name in ("name", *names)])
        outer = make_dataclass("Outer", [("profile", profile, field(default_factory=profile))])
        return make_codec(entity(outer if is_nested else profile))

    def rewrite(codec, data):
        return codec.dump(*codec.load(Name("Cart", "c"), data, 1))

    first = deploy("fax")
    loaded = first.new_state()
    getattr(loaded.state, "profile", loaded.state).fax = "555"
    data = first.dump(*loaded)
    with pytest.raises(StateUnreadable, match="renamed"):
        rewrite(deploy("email"), data)
    data = rewrite(deploy(), data)
    data = rewrite(deploy("email"), data)
    found = deploy("email", "fax").load(Name("Cart", "c"), data, 1).state
    assert getattr(found, "profile", found).fax == "555"
