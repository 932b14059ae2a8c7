"""Attributes that are no fields are caches, which only a `TestEngine` compares with a load."""

from collections import defaultdict
from dataclasses import dataclass, field
from functools import cached_property
from uuid import uuid4

import pytest
from pydantic import BaseModel

from holon_actors.durable import CodecError, DurableEngine, Entity
from holon_actors.testing import TestEngine


@dataclass
class Library:
    authors: dict[str, str] = field(default_factory=dict)  # by title

    def __post_init__(self):
        self.token = uuid4()
        self.count = len(self.authors)
        self._loans = 0
        self.titles = defaultdict(list)
        for title, author in self.authors.items():
            self.titles[author].append(title)

    @cached_property
    def initials(self):
        return {title[0] for title in self.authors}


class Account(BaseModel):
    log: list[str] = []

    def model_post_init(self, context):
        self.log.append("opened")


@dataclass
class Town:
    libraries: list[Library] = field(default_factory=list)


async def handle(engine_class, state_class, *changes):
    """Apply each change in a turn of its own, and return the replies."""

    class Keeper(Entity[state_class]):
        def receive(self, message: int, sender):
            return changes[message](self.state)

    stores = [":memory:"] if engine_class is DurableEngine else []
    async with engine_class(*stores, entities=[Keeper]) as engine:
        return [await engine.ref(Keeper, "k").ask(number) for number in range(len(changes))]


def add_book(library):
    library.initials.add("E")
    library.authors["Emma"] = "Austen"
    library.titles["Austen"].append("Emma")
    library.count += 1


def lend(library):
    library._loans += 1
    return library._loans


async def test_a_running_engine_leaves_caches_alone(caplog):
    changes = [add_book, lambda library: library.titles["Joyce"], lend, lend]
    assert await handle(DurableEngine, Library, *changes) == [None, [], 1, 2]
    assert not caplog.messages


async def test_the_index_of_a_new_object_may_change_in_the_turn_that_creates_it():
    def open_library(town):
        town.libraries.append(Library())
        return town.libraries[0].titles["Joyce"]

    assert await handle(DurableEngine, Town, open_library) == [[]]


async def test_an_assigned_index_has_to_equal_that_of_a_load():
    def replace_index(library):
        library.titles = defaultdict(list, Joyce=["Ulysses"])

    with pytest.raises(CodecError, match="attribute 'titles'"):
        await handle(DurableEngine, Library, replace_index)


async def test_an_outdated_attribute_may_be_assigned_its_own_value():
    def copy_index(library):
        library.authors["Emma"] = "Austen"
        library.titles = library.titles.copy()

    assert await handle(DurableEngine, Library, copy_index) == [None]


async def test_a_turn_without_an_assignment_constructs_no_state(monkeypatch):
    constructed = []
    derive = Library.__post_init__
    monkeypatch.setattr(Library, "__post_init__", lambda it: constructed.append(it) or derive(it))

    def count(library):
        library.authors[f"Volume {len(library.authors)}"] = "Proust"
        return len(constructed)

    assert len(set(await handle(DurableEngine, Library, *[count] * 20))) == 1


async def test_a_test_engine_is_silent_about_attributes_that_follow_the_fields(caplog):
    await handle(TestEngine, Library, add_book)
    assert not caplog.messages


@pytest.mark.parametrize(
    ("state_class", "change", "warning"),
    [
        (Library, lend, "the attribute '_loans' of Library is not stored"),
        (Library, lambda library: library.titles["Joyce"], "the attribute 'titles' of Library"),
        (Account, lambda account: None, "a load changes the field 'log'"),
    ],
)
async def test_a_test_engine_warns_once_of_what_a_load_changes(
    state_class, change, warning, caplog
):
    await handle(TestEngine, state_class, change, change)
    assert [warning in message for message in caplog.messages] == [True]
