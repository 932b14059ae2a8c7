"""A `StoredDict` answers as a dict does, writes what has changed, and shares the state's fate."""

import asyncio
import copy
import pickle
import random
from dataclasses import dataclass, field, make_dataclass, replace
from itertools import count, islice
from typing import Annotated, Any, Final, NamedTuple

import pytest
from pydantic import BaseModel, Field

from holon_actors import (
    ActorSystem,
    CodecError,
    ConfigError,
    StoredActor,
    StoredDict,
    WireName,
    handler,
)
from holon_actors.durable import ValueTooLarge
from holon_actors.stored.core import tables
from holon_actors.stored.hosting import state_pages
from holon_actors.stored.states import state_dicts
from holon_actors.stored.states.class_codecs import make_codec
from tests.stored.kit import find_outcome, simulated
from tests.support.soak import runs


@dataclass(frozen=True)
class Seat:
    owner: str = ""
    extras: tuple[str, ...] = ()


@dataclass
class Plan:
    seats: StoredDict[int, Seat] = field(default_factory=StoredDict)
    spare: Annotated[StoredDict[int, Seat], WireName("other")] = field(default_factory=StoredDict)
    anything: Any = None


def apply_step(rng, state, make):
    """Change the dicts of a state at random. `make` is their class."""
    seats = state.seats
    key = rng.randrange(8)
    step = rng.randrange(12)
    if step < 5:
        seats[key] = Seat(rng.choice("ab"))
    elif step < 8:
        seats.pop(key, None)
    elif step == 8:
        seats.clear()
    elif step == 9:
        state.seats = rng.choice((make(seats), seats.copy()))
    elif step == 10:
        state.seats, state.spare = state.spare, seats
    elif seats:
        seats.popitem()


MISTAKES = {
    "plain dict": lambda state: setattr(state, "seats", {}),
    "two fields": lambda state: setattr(state, "spare", state.seats),
    "nested": lambda state: setattr(state, "anything", [StoredDict()]),
    "large entry": lambda state: state.seats.update({0: Seat("x" * 2**20)}),
}


class Hall(StoredActor[Plan], raises=PermissionError):
    @handler
    def fill(self, start: int, end: int, owner: str = "") -> int:
        self.state.seats.update((number, Seat(owner)) for number in range(start, end))
        return len(self.state.seats)

    @handler
    async def play(self, seed: int, fails: bool) -> None:
        rng = random.Random(seed)
        for _ in range(3):
            apply_step(rng, self.state, StoredDict)
        await self.save()
        for _ in range(3):
            apply_step(rng, self.state, StoredDict)
        if fails:
            raise PermissionError

    @handler
    async def take_out_and_back(self) -> None:
        seats = self.state.seats
        self.state.seats = StoredDict()
        await self.save()
        self.state.seats = seats

    @handler
    def err(self, mistake: str) -> None:
        MISTAKES[mistake](self.state)

    @handler
    def read(self) -> Plan:
        return self.state

    @handler
    def close(self) -> None:
        self.delete()


class QuickHall(Hall, save_every="1h"):
    pass


def record_entry_writes(bank):
    """Return a list that gets the number of entries in each write that has any."""
    store = bank.sim.store()
    commit = store.commit
    sizes = []

    async def record(writes):
        for write in writes:
            row_keys = [*dict(write.puts), *write.deletes]
            if size := sum(key.startswith(b"M") for key in row_keys):
                sizes.append(size)
        return await commit(writes)

    store.commit = record
    return sizes


@pytest.mark.parametrize("seed", range(runs(30, quick=3)))
@simulated
async def test_it_has_the_entries_of_a_dict_through_failures_and_crashes(bank, seed):
    await bank.host(Hall)
    choices = random.Random(seed)
    model = Plan({}, {})
    for number in range(1_000 * seed, 1_000 * seed + 40):
        fails = choices.random() < 0.3
        await find_outcome(bank.ref(Hall).ask(Hall.play(number, fails), timeout=60))
        rng = random.Random(number)
        for _ in range(3 if fails else 6):
            apply_step(rng, model, dict)
        if choices.random() < 0.1:
            await bank.crash_and_restart()
        state = await bank.ref(Hall).ask(Hall.read(), timeout=60)
        assert [*state.seats.items()] == [*model.seats.items()]
        assert [*state.spare.items()] == [*model.spare.items()]
        assert bank.count_rows(b"M") == len(model.seats) + len(model.spare)


@simulated
async def test_a_message_writes_only_the_entries_that_it_changes(bank):
    await bank.host(Hall)
    sizes = record_entry_writes(bank)
    for message in (Hall.fill(0, 500), Hall.fill(7, 9, "ada"), Hall.fill(0, 5), Hall.read()):
        await bank.ref(Hall).ask(message)
    assert sizes == [500, 2]


@simulated
async def test_a_dict_that_has_left_the_state_can_come_back(bank):
    await bank.host(Hall)
    await bank.ref(Hall).ask(Hall.fill(0, 3, "ada"))
    await bank.crash_and_restart()
    await bank.ref(Hall).ask(Hall.take_out_and_back(), timeout=60)
    await bank.crash_and_restart()
    assert (await bank.ref(Hall).ask(Hall.read())).seats == dict.fromkeys(range(3), Seat("ada"))


@pytest.mark.parametrize("mistake", MISTAKES)
@simulated
async def test_a_mistake_fails_its_handler_and_changes_nothing(bank, mistake):
    await bank.host(Hall)
    await bank.ref(Hall).ask(Hall.fill(0, 2))
    with pytest.raises(CodecError, match=r"StoredDict|seats\[0\]"):
        await bank.ref(Hall).ask(Hall.err(mistake))
    assert await bank.ref(Hall).ask(Hall.read()) == Plan({0: Seat(), 1: Seat()}, {})


@pytest.mark.parametrize("size", [3, 2_500])
@simulated
async def test_delete_removes_all_rows(bank, size):
    await bank.host(Hall)
    sizes = record_entry_writes(bank)
    await bank.ref(Hall).ask(Hall.fill(0, size))
    await bank.ref(Hall).ask(Hall.close())
    assert await bank.ref(Hall).ask(Hall.fill(0, 1)) == 1
    await asyncio.sleep(10)
    assert (bank.count_rows(b"M"), bank.count_rows(b"G")) == (1, 0)
    assert max(sizes[1:]) <= 1_000


@pytest.fixture
def small_writes(monkeypatch):
    for module in (tables, state_dicts):
        monkeypatch.setattr(module, "CHANGED_ENTRIES_MAX", 100)


@pytest.mark.usefixtures("small_writes")
@simulated
async def test_a_handler_with_too_many_changes_is_told_to_save(bank):
    await bank.host(Hall)
    with pytest.raises(ValueTooLarge, match=r"self\.save\(\)"):
        await bank.ref(Hall).ask(Hall.fill(0, 101))
    assert await bank.ref(Hall).ask(Hall.fill(0, 100)) == 100


@pytest.mark.usefixtures("small_writes")
@pytest.mark.parametrize("cls", [Hall, QuickHall])
@simulated
async def test_many_messages_make_no_huge_write(bank, cls):
    await bank.host(cls)
    await bank.ref(cls).ask(Hall.read())
    sizes = record_entry_writes(bank)
    with bank.holding_commits():
        for start in range(0, 1_000, 50):
            bank.ref(cls).tell(Hall.fill(start, start + 50))
        await asyncio.sleep(1)
    await asyncio.sleep(5)
    assert sum(sizes) == 1_000
    assert max(sizes) <= 150


@simulated
async def test_operators_see_the_first_entries_and_readers_of_a_list_all(bank, monkeypatch):
    await bank.host(Hall)
    for key, size in (("ada", 150), ("bob", 2_000)):
        await bank.ref(Hall, key).ask(Hall.fill(0, size, key))
    shown = (await bank.read_stored(Hall)).state["seats"]
    assert shown["99"] == {"owner": "ada", "extras": []}
    assert (len(shown), shown["..."]) == (101, "50 more entries")
    monkeypatch.setattr(state_pages, "_ENTRY_BYTES_MAX", 100_000)
    listing = bank.caller.cluster.list(Hall)
    assert await anext(listing) == ("ada", Plan(dict.fromkeys(range(150), Seat("ada")), {}))
    with pytest.raises(ValueTooLarge, match="'bob'"):
        await anext(listing)


@simulated
async def test_a_caller_by_name_gets_the_entries(bank):
    await bank.host(Hall)
    await bank.ref(Hall).ask(Hall.fill(0, 1, "ada"))
    ((_, state),) = [item async for item in bank.caller.cluster.list("Hall")]
    assert len(state.seats if isinstance(state, Plan) else state["seats"]) == 1


_tokens = count()


@simulated
async def test_generated_default_entries_are_stored_by_a_reply(bank):
    default = field(default_factory=lambda: StoredDict({1: str(next(_tokens)), 2: "free"}))

    class Room(StoredActor[make_dataclass("Map", [("seats", StoredDict[int, str], default)])]):
        @handler
        def use(self, owner: str = "") -> list[str]:
            if owner:
                self.state.seats[2] = owner
            return list(self.state.seats.values())

    await bank.host(Room)
    first, _ = await bank.ref(Room).ask(Room.use())
    assert bank.count_rows(b"M") == 2
    await bank.crash_and_restart()
    await bank.ref(Room).ask(Room.use("ada"))
    await bank.crash_and_restart()
    assert await bank.ref(Room).ask(Room.use()) == [first, "ada"]


@dataclass
class Loads:
    numbers: StoredDict[int, int] = field(default_factory=StoredDict)

    def __post_init__(self):
        self.numbers[len(self.numbers)] = 0


class Growing(StoredActor[Loads]):
    @handler
    def add(self, amount: int, fails: bool = False) -> list[int]:
        self.state.numbers[0] += amount
        if fails:
            raise KeyError
        return list(self.state.numbers.values())


@simulated
async def test_entries_that_a_load_adds_are_stored_with_their_state(bank):
    await bank.host(Growing)
    assert await bank.ref(Growing).ask(Growing.add(1)) == [1]
    await bank.crash_and_restart()
    assert await bank.ref(Growing).ask(Growing.add(0)) == [1, 0]
    await find_outcome(bank.ref(Growing).ask(Growing.add(1, fails=True)))
    assert await bank.ref(Growing).ask(Growing.add(0)) == [1, 0, 0]
    await bank.crash_and_restart()
    assert await bank.ref(Growing).ask(Growing.add(0)) == [1, 0, 0, 0]


class Note(BaseModel, frozen=True):
    text: str


class Notes(BaseModel):
    notes: StoredDict[str, Note] = Field(default_factory=StoredDict)


class Board(StoredActor[Notes]):
    @handler
    def pin(self, name: str) -> Notes:
        self.state.notes[name] = Note(text=name)
        return self.state


async def test_a_model_has_its_entries_after_a_new_start(tmp_path):
    for name in ("a", "b"):
        async with ActorSystem("board") as system:
            system.cluster.host(Board, store=str(tmp_path / "board.db"))
            board = system.cluster.ref(Board, "one")
            (await board.ask(Board.pin(name))).notes.clear()
            state = await board.ask(Board.pin(name))
    assert state.model_dump() == {"notes": {"a": {"text": "a"}, "b": {"text": "b"}}}
    assert Notes.model_validate_json(state.model_dump_json()) == state


class Point(NamedTuple):
    tags: list[str]


def define_holder(hint, factory=StoredDict, base=StoredActor):
    class Holder(base[make_dataclass("Held", [("held", hint, field(default_factory=factory))])]):
        pass

    return Holder


@pytest.mark.parametrize(
    ("hint", "factory", "text"),
    [
        (StoredDict[str, Point], StoredDict, r"list\[str\] in Point.tags.*frozen=True"),
        (StoredDict[str, Plan], StoredDict, "Plan in held"),
        (StoredDict[Any, int], StoredDict, "Any in its keys"),
        (StoredDict, StoredDict, "immutable"),
        (StoredDict[str, int], dict, "default_factory=StoredDict"),
        (StoredDict[str, int] | None, StoredDict, "whole field"),
        (list[Plan], list, "whole field"),
    ],
)
def test_a_wrong_declaration_is_explained(hint, factory, text):
    with pytest.raises(ConfigError, match=text):
        make_codec(define_holder(hint, factory))


def test_a_final_field_of_an_entry_is_judged_by_its_type():
    def define(hint):
        entry = make_dataclass("Entry", [("value", Final[hint])], frozen=True)
        return define_holder(StoredDict[str, entry])

    make_codec(define(int))
    with pytest.raises(ConfigError, match=r"list\[int\] in Entry.value"):
        make_codec(define(list[int]))


def test_outside_a_state_it_is_an_ordered_mapping_of_immutable_values():
    seats = StoredDict({1: Seat("a"), 2: Seat("b")})
    seats |= {0: replace(seats[1], extras=("wine",))}
    with pytest.raises(TypeError, match="takes no list"):
        seats[3] = Seat(extras=["wine"])
    assert list(islice(reversed(seats.items()), 1, 2)) == [(2, Seat("b"))]
    assert next(reversed(seats.values())).extras == ("wine",)
    for copied in (copy.copy(seats), copy.deepcopy(seats), pickle.loads(pickle.dumps(seats))):
        assert copied == seats
        copied.clear()
    assert repr(StoredDict({1: 2})) == "StoredDict({1: 2})"
    assert list(seats) == [1, 2, 0]
