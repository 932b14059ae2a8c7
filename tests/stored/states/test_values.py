"""What an entity stores, and what it is handed later, is what its handlers saw."""

import threading
from dataclasses import InitVar, dataclass, field, make_dataclass
from functools import cached_property
from random import Random
from typing import Any, NamedTuple
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, PrivateAttr

from holon_actors import ConfigError, message
from holon_actors.durable import CodecError, Entity, StateUnreadable
from holon_actors.persistence.codec import values, wire_digest
from holon_actors.persistence.rows import UsedId, pack, unpack
from holon_actors.serving import KeyReused
from holon_actors.stored.for_engines.hosting import check_classes
from holon_actors.stored.inbox.messages import digest_of, load_ask
from holon_actors.stored.states import codec
from holon_actors.stored.states.stored_fields import plain_state
from tests.durable.kit import simulated
from tests.stored.states.test_state_format import NAME, kind, read, stored


@message(name="tests.values.Credit")
class Credit:
    cents: int


@message(name="tests.values.Debit")
class Debit:
    cents: int


@dataclass
class Basket:
    items: list[int] = field(default_factory=list)
    visits = 0
    tags = []  # noqa: RUF012

    def __post_init__(self):
        self.total = sum(self.items)


class Shop(Entity[Basket]):
    def receive(self, message, sender):
        match message:
            case "add":
                self.state.items.append(2)
                self.state.total += 2
            case "total" | "visits":
                setattr(self.state, message, 7)
            case "tags":
                self.state.tags = ["new"]
            case "yield":
                return self.steps()
        return self.state.total

    def steps(self):
        yield


@simulated
async def test_an_id_is_reused_if_a_nested_class_differs(world):
    await world.start(entities=[Shop])
    ref = world.client.ref(Shop, "s")
    for call, given in ((ref.ask, "a"), (ref.send, "s")):
        for _ in range(2):
            await call([Credit(5)], id=given)
            await ref.ask("wait")
        with pytest.raises(KeyReused):
            await call([Debit(5)], id=given)


def test_a_digest_keeps_to_the_wire_name_and_ignores_a_new_field_with_a_default():
    fields = [("cents", int), ("fee", Debit, Debit(0))]
    renamed = make_dataclass("Payment", fields, namespace={"__wire_name__": "tests.values.Credit"})
    assert wire_digest(renamed(5)) == wire_digest(Credit(5))


def test_an_id_that_was_stored_with_one_digest_matches_its_retry():
    used = UsedId.of(pack(digest_of([Credit(5)]), None, None, True))
    assert used.is_for(digest_of([Credit(5)]), wire_digest([Credit(5)]), b"")
    assert not used.is_for(digest_of([Credit(6)]), wire_digest([Credit(6)]), b"")


@simulated
async def test_a_turn_fails_if_it_changes_what_would_not_be_loaded_again(world):
    await world.start(entities=[Shop])
    ref = world.client.ref(Shop, "s")
    assert await ref.ask("add") == 2
    for name in ("total", "visits", "tags"):
        with pytest.raises(CodecError, match=f"attribute '{name}'"):
            await ref.ask(name)
    assert await ref.ask("add") == 4
    with pytest.raises(CodecError, match="generator"):
        await ref.ask("yield")


def test_a_handler_with_yield_is_rejected():
    class Lazy(Entity[Basket]):
        async def receive(self, message, sender):
            yield

    with pytest.raises(ConfigError, match="receive must not have a `yield`"):
        check_classes([Lazy])


def stored_fee(dump=values.dump, **fields):
    names = {"__wire_name__": "tests.values.Fee"}
    old = make_dataclass("Fee", [(name, Any) for name in fields], namespace=names)
    return dump([old(**fields)], any_class=True)


@message(name="tests.values.Fee")
class Fee:
    cents: int = 0


def test_a_message_of_0_14_0_is_read_without_a_removed_field():
    assert load_ask(stored_fee(cents=1, rebate=3), None) == [Fee(1)]


class Line(BaseModel, extra="allow"):
    counts: list[int] = []


class Pair(NamedTuple):
    number: int
    line: Line


@dataclass(frozen=True, slots=True)
class Sealed:
    line: Line


@dataclass
class Indexed:
    lines: list[Line]

    def __post_init__(self):
        self._first = self.lines[0]


@dataclass(eq=False)
class Guest:
    name: str = ""


@dataclass
class Orders:
    latest: Any = None
    every: dict[Any, Any] = field(default_factory=dict)
    hinted: Line | Pair | Sealed | Indexed | Guest | None = None


def orders(upgrade=None, *, latest, **every):
    return kind(Orders, upgrade), stored(kind(Orders), latest=latest, every=every)


@pytest.mark.parametrize(
    ("around", "inside"),
    [
        (lambda line: [(1, line)], lambda found: found[0][1]),
        (lambda line: {(1, "a"): line}, lambda found: found[1, "a"]),
        (lambda line: Pair(1, line), lambda found: found.line),
        (Sealed, lambda found: found.line),
        (lambda line: Line(other=line), lambda found: found.other),
        (lambda line: Indexed([line]), lambda found: found._first),
        (lambda line: Indexed([line]), lambda found: found.lines[0]),
    ],
)
def test_an_object_that_a_state_refers_to_twice_is_loaded_as_one(around, inside):
    line = Line(counts=[1])
    of, data = orders(latest=line, own=around(line), equal=Line(counts=[1]), part=line.counts)
    state = of.load(NAME, data, 1, exact=True).state
    assert state.latest is inside(state.every["own"])
    assert state.latest.counts is state.every["part"]
    assert state.latest is not state.every["equal"]
    assert of.dump(state, {}) == data


@simulated
async def test_a_shared_object_outlives_its_host_and_a_failed_turn(world):
    class Desk(Entity[Orders]):
        def receive(self, message, sender):
            if message == "open":
                self.state.latest, self.state.every = [], {"a": []}
            elif message == "choose":  # changes no value
                self.state.latest = self.state.every["a"]
            else:
                self.state.latest.append(1 // message)
            return self.state.every

    node = await world.start(entities=[Desk])
    desk = world.client.ref(Desk, "a")
    await desk.ask("open")
    await desk.ask("choose")
    await world.stop(node)
    await world.start(entities=[Desk])
    assert await desk.ask(1) == {"a": [1]}
    with pytest.raises(ZeroDivisionError):
        await desk.ask(0)
    assert await desk.ask(1) == {"a": [1, 1]}


def test_earlier_releases_and_operators_see_only_the_fields_of_a_state_with_a_shared_object():
    line = [1]
    shared, copied = (orders(latest=line, a=each)[1] for each in (line, [1]))
    assert unpack(shared)[3:] == unpack(copied)
    assert unpack(shared)[0] == unpack(copied)[0]
    assert plain_state(shared) == plain_state(copied)


def test_an_upgrade_that_renames_or_removes_a_field_keeps_shared_objects():
    line = Line()
    of, data = orders(
        lambda old: {"hinted": old["latest"], "every": old["every"]}, latest=line, a=line
    )
    state = of.load(NAME, data, 1, exact=True).state
    assert state.hinted is state.every["a"]
    of, data = orders(lambda old: {"every": old["every"]}, latest=line, a=line, b=line)
    state = of.load(NAME, data, 1, exact=True).state
    assert state.every["a"] is state.every["b"]


@pytest.mark.parametrize("cause", ["upgrade", "set", "tuples", "derived"])
def test_copies_that_cannot_be_joined_fail_the_check_and_warn_unless_upgraded(cause, caplog):
    line, guest = Line(), Guest()
    of, data = {
        "upgrade": orders(lambda old: old | {"latest": [{}, {}]}, latest=[line], a=line),
        "set": orders(latest=guest, a={guest}),
        "tuples": orders(latest=(line,), a=(1, line)),
        "derived": orders(latest=Indexed([line]), a=Indexed([line])),
    }[cause]
    assert read(of, data).every.keys() == read(of, data).every.keys() == {"a"}
    assert "".join(caplog.messages).count("twice") == (cause != "upgrade")
    with pytest.raises(StateUnreadable, match="twice"):
        of.load(NAME, data, 1, exact=True)


@simulated
async def test_a_turn_that_only_shares_an_equal_nested_object_is_stored(world):
    class Desk(Entity[Orders]):
        def receive(self, message, sender):
            every = self.state.every
            if message == "open":
                every.update(a=[], b=[])
            elif message == "share":
                every["b"] = every["a"]
            else:
                every["a"].append(1 // message)
            return every["b"]

    await world.start(entities=[Desk])
    desk = world.client.ref(Desk, "a")
    await desk.ask("open")
    await desk.ask("share")
    with pytest.raises(ZeroDivisionError):
        await desk.ask(0)
    assert await desk.ask(1) == [1]


def test_the_extra_fields_of_a_state_keep_shared_objects():
    of, state = kind(Line), Line(counts=[1], first={}, number=1)
    state.same, state.second = state.counts, [state.first]
    data = of.dump(state, {})
    loaded = of.load(NAME, data, 1, exact=True).state
    assert loaded.same is loaded.counts
    assert loaded.second[0] is loaded.first
    assert of.dump(loaded, {}) == data


class Meter:
    def __init__(self):
        self.count = 0


@dataclass
class Bare:
    pass


@dataclass(slots=True)
class Slotted:
    fees: list[Fee] = field(init=False, compare=False, default_factory=list)


@dataclass
class Seat:
    cents: int = 0

    def __post_init__(self):
        self.fee, self.meter, self.lock = Fee(self.cents), Meter(), threading.Lock()

    @cached_property
    def guest(self):
        return Guest()


@dataclass
class Row:
    seats: list[Seat] = field(default_factory=lambda: [Seat(1), Seat(2)])

    def __post_init__(self):
        for seat in self.seats:
            seat.row = self


@dataclass
class Hall:
    row: Row = field(default_factory=Row)
    bare: dict[str, Bare] = field(default_factory=lambda: {"a": Bare()})
    slotted: Slotted = field(default_factory=Slotted)


async def changed_hall(world, change):
    class Usher(Entity[Hall]):
        def receive(self, message, sender):
            if message:
                change(self.state, self.state.row.seats[0])
            return [seat.fee.cents for seat in self.state.row.seats]

    await world.start(entities=[Usher])
    await world.client.ref(Usher, "u").ask(False)
    return await world.client.ref(Usher, "u").ask(True)


@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("fee", lambda hall, seat: setattr(seat, "fee", Fee(2))),
        ("tip", lambda hall, seat: setattr(seat, "tip", [Fee(1)])),
        ("note", lambda hall, seat: setattr(hall.bare["a"], "note", "late")),
        ("fees", lambda hall, seat: setattr(hall.slotted, "fees", [Fee(1)])),
    ],
)
@simulated
async def test_a_turn_fails_if_a_nested_object_would_lose_an_attribute(world, name, change):
    with pytest.raises(CodecError, match=f"attribute '{name}'.*(Seat|Bare|Slotted)"):
        await changed_hall(world, change)


@pytest.mark.parametrize(
    ("fees", "change"),
    [
        ([5, 2], lambda hall, seat: vars(seat).update(cents=5, fee=Fee(5))),
        ([1, 2], lambda hall, seat: vars(seat).update(note="stored", _cache=Fee(1))),
        ([1, 2], lambda hall, seat: seat.guest),
        ([1, 2], lambda hall, seat: setattr(seat.meter, "count", 1)),
        ([2, 1], lambda hall, seat: hall.row.seats.reverse()),
        ([3], lambda hall, seat: setattr(hall, "row", Row([Seat(3)]))),
    ],
)
@simulated
async def test_nested_attributes_that_are_loaded_again_or_caches_may_change(world, fees, change):
    assert await changed_hall(world, change) == fees


def test_a_stored_attribute_that_is_no_field_keeps_its_shared_object():
    of, state = kind(Orders), Orders([1], {"a": Indexed([Line()])})
    state.every["a"].numbers = state.latest
    loaded = of.load(NAME, of.dump(state, {}), 1, exact=True).state
    assert loaded.every["a"].numbers is loaded.latest


class Signed(BaseModel):
    _by: str = ""
    _id: UUID = PrivateAttr(default_factory=uuid4)

    @classmethod
    def by(cls, name):
        signed = cls()
        signed._by = name
        return signed


@dataclass
class Priced:
    euros: InitVar[int] = 0

    def __post_init__(self, euros):
        self._cents, self._id = 100 * euros, uuid4()


def coded(status):
    error = OSError("failed")
    error.status = status
    return error


@pytest.mark.parametrize(
    ("make", "one", "other"),
    [
        (Signed.by, "ada", "bob"),
        (Priced, 1, 2),
        (lambda cls: cls("failed"), ValueError, TypeError),
        (coded, 404, 500),
        (lambda cls: ExceptionGroup("all", [cls()]), ValueError, TypeError),
    ],
)
@simulated
async def test_an_id_is_reused_if_a_private_attribute_or_an_error_differs(world, make, one, other):
    class Clerk(Entity[Fee]):
        def receive(self, message: list[Signed | Priced], sender):
            self.state = Fee(self.state.cents + 1)
            return self.state.cents

    await world.start(entities=[Clerk])
    clerk = world.client.ref(Clerk, "c")
    assert [await clerk.ask([make(one)], id="a") for _ in range(2)] == [1, 1]
    with pytest.raises(KeyReused):
        await clerk.ask([make(other)], id="a")
    assert digest_of([make(one)]) == digest_of([make(other)])  # as 0.3.0 has stored it


def test_a_state_without_room_for_its_paths_is_stored_with_a_warning(caplog, monkeypatch):
    line = [1]
    copied = orders(latest=line, a=[1])[1]
    monkeypatch.setattr(codec, "STATE_BYTES_MAX", len(copied))
    assert orders(latest=line, a=line)[1] == copied
    assert "twice" in caplog.text


def test_a_message_or_an_event_does_not_lose_a_renamed_field():
    with pytest.raises(CodecError, match="lacks 'cents'"):
        load_ask(stored_fee(euros=5), None)
    with pytest.raises(CodecError, match="lacks 'cents'"):
        values.load_event(stored_fee(euros=5), 1, by_name=False)
    assert load_ask(stored_fee(cents=5, note=""), None) == [Fee(5)]
    assert load_ask(stored_fee(), None) == [Fee(0)]


@dataclass
class Sensor:
    def __post_init__(self):
        self.noise = Random()


@dataclass
class Plant:
    sensors: list[Sensor] = field(default_factory=list)


@simulated
async def test_a_random_generator_in_an_attribute_fails_no_turn(world):
    class Operator(Entity[Plant]):
        def receive(self, message, sender):
            self.state.sensors.append(Sensor())
            self.state.sensors[0].noise.gauss()
            return len(self.state.sensors)

    await world.start(entities=[Operator])
    assert [await world.client.ref(Operator, "o").ask(None) for _ in range(2)] == [1, 2]
