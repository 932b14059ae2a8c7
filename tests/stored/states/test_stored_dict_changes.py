"""The entries of a `StoredDict` follow the rules for changed classes, one by one."""

import sys
from dataclasses import field, make_dataclass, replace
from typing import Any
from uuid import uuid4

import pytest

from holon_actors import ActorSystem, CodecError, StoredActor, StoredDict, handler
from holon_actors.durable import StateUnreadable
from holon_actors.persistence.connection import connect
from holon_actors.storage.addresses import store_at
from holon_actors.stored.queries.entity_queries import check_states

pytestmark = pytest.mark.slow

NOTE = ("note", str, "")
TOKEN = ("token", str, field(default_factory=lambda: uuid4().hex))


@pytest.fixture
def deploy(tmp_path, monkeypatch):
    """Return a function that runs code on the state in a host of a new release."""
    store = str(tmp_path / "shop.db")

    def define(more=(), mapping=StoredDict, key=int, name="items", convert=None):
        item = make_dataclass("Item", [("sold", int, 0), *more], frozen=True)
        items = (name, mapping[key, item], field(default_factory=mapping))
        state = make_dataclass("Stock", [items, ("last", item | None, None)])
        item.__module__ = state.__module__ = __name__
        monkeypatch.setattr(sys.modules[__name__], "Item", item, raising=False)

        class Shop(StoredActor[state], version=2 if convert else 1):
            if convert:
                upgrade = classmethod(lambda _cls, fields, _version: convert(fields))

            @handler
            def run(self, code: Any) -> Any:
                return code(self.state, item)

        return Shop

    async def run(code, **release):
        shop = define(**release)
        async with ActorSystem("shop") as system:
            system.cluster.host(shop, store=store)
            return await system.cluster.ref(shop, "one").ask(shop.run(code))

    async def check(**release):
        connection = connect(store_at(store))
        try:
            return await check_states(connection, [define(**release)])
        finally:
            connection.close()

    run.check = check
    return run


def fill(state, item):
    state.items.update({number: item(number) for number in (3, 1, 2)})


def list_sold(state, _item):
    return [item.sold for item in state.items.values()]


def sell(state, _item):
    state.items[1] = replace(state.items[1], sold=9)


def annotate(state, _item):
    state.items[1] = replace(state.items[1], note="fragile")


async def test_a_dict_becomes_one_and_there_is_a_way_back_only_until_a_write(deploy):
    await deploy(fill, mapping=dict)
    assert await deploy(list_sold) == [3, 1, 2]
    assert await deploy(list_sold, mapping=dict) == [3, 1, 2]
    await deploy(sell)
    with pytest.raises(StateUnreadable, match="stored as a StoredDict"):
        await deploy(list_sold, mapping=dict)
    assert await deploy(list_sold) == [3, 9, 2]


@pytest.mark.parametrize(
    "show", [lambda state, _: {1: state.items[1]}, lambda state, _: state.items], ids=["one", "all"]
)
async def test_a_generated_default_is_stored_with_the_reply_that_shows_it(deploy, show):
    await deploy(fill)
    first = await deploy(show, more=[TOKEN])
    second = await deploy(show, more=[TOKEN])
    assert [item.token for item in first.values()] == [item.token for item in second.values()]


async def test_a_read_with_a_constant_default_writes_no_entry(deploy):
    await deploy(fill, more=[TOKEN])
    assert await deploy(list_sold, more=[TOKEN, NOTE]) == [3, 1, 2]
    assert not (await deploy.check(more=[TOKEN])).warnings


async def test_after_a_rollback_an_entry_keeps_its_new_field_wherever_it_moves(deploy):
    await deploy(fill, more=[NOTE])
    await deploy(annotate, more=[NOTE])
    assert [warning.field for warning in (await deploy.check()).warnings] == ["Item.note"]
    with pytest.raises(CodecError, match="was replaced"):
        await deploy(sell)
    await deploy(lambda state, _: state.items.update({7: state.items.pop(1)}))
    await deploy(lambda state, _: state.items.update({2: replace(state.items[2], sold=5)}))
    await deploy(lambda state, _: setattr(state, "last", state.items.pop(7)))
    state = await deploy(lambda state, _: state, more=[NOTE])
    assert (list_sold(state, None), state.last.note) == ([3, 5], "fragile")


def copy_out(state, _item):
    state.last = replace(state.items.pop(1), sold=9)


def copy_in(state, _item):
    state.items[4] = replace(state.last, sold=9)
    state.last = None


def fill_with_notes(state, item):
    state.items[1] = item(1, "fragile")
    state.last = item(2, "heavy")


def archive_and_copy(state, _item):
    state.last = state.items[1]
    state.items[1] = replace(state.last, sold=9)


def archive_in_entry_and_copy(state, _item):
    state.items[4] = state.last
    state.last = replace(state.last, sold=9)


@pytest.mark.parametrize("mapping", [dict, StoredDict])
@pytest.mark.parametrize("change", [archive_and_copy, archive_in_entry_and_copy])
async def test_after_a_rollback_no_copy_takes_the_place_of_an_archived_object(
    deploy, change, mapping
):
    await deploy(fill_with_notes, more=[NOTE], mapping=mapping)
    with pytest.raises(CodecError, match="was replaced"):
        await deploy(change, mapping=mapping)


def swap(state, _item):
    state.last, state.items[1] = state.items[1], state.last


@pytest.mark.parametrize("mapping", [dict, StoredDict])
@pytest.mark.parametrize(
    "move",
    [
        swap,
        lambda state, _: setattr(state, "last", state.items[1]),
        lambda state, _: setattr(state, "last", state.items.pop(1)),
    ],
    ids=["swap", "read", "pop"],
)
async def test_after_a_rollback_an_entry_may_take_the_place_of_another_object(
    deploy, move, mapping
):
    await deploy(fill_with_notes, more=[NOTE], mapping=mapping)
    await deploy(move, mapping=mapping)
    note = await deploy(lambda state, _: state.last.note, more=[NOTE], mapping=mapping)
    assert note == "fragile"


def add_cycle(state, _item):
    state.last = [state.items[1]]
    state.last.append(state.last)


@pytest.mark.parametrize("change", [copy_out, copy_in])
async def test_after_a_rollback_no_copy_takes_the_place_of_an_entry_in_another_field(
    deploy, change
):
    await deploy(fill, more=[NOTE])
    await deploy(annotate, more=[NOTE])
    if change is copy_in:
        await deploy(lambda state, _: setattr(state, "last", state.items.pop(1)))
    with pytest.raises(CodecError, match="was replaced"):
        await deploy(change)


@pytest.mark.parametrize(
    "change",
    [lambda state, _: state.items.pop(1), lambda state, _: setattr(state, "last", None)],
    ids=["entry", "field"],
)
async def test_after_a_rollback_an_object_can_leave_beside_another_of_its_class(deploy, change):
    await deploy(fill_with_notes, more=[NOTE])
    await deploy(change)
    state = await deploy(lambda state, _: state, more=[NOTE])
    assert len([item for item in (*state.items.values(), state.last) if item and item.note]) == 1


async def test_after_a_rollback_a_cycle_is_refused_as_always(deploy):
    await deploy(fill_with_notes, more=[NOTE])
    with pytest.raises(CodecError, match="field last"):
        await deploy(add_cycle)


async def test_an_unreadable_entry_fails_only_its_readers_and_the_check(deploy):
    await deploy(fill)
    required = [("size", int, field(kw_only=True))]
    await deploy(lambda state, item: state.items.update({4: item(4, size=1)}), more=required)
    assert await deploy(lambda state, _: state.items[4].size, more=required) == 1
    with pytest.raises(StateUnreadable, match=r"items\[3\]"):
        await deploy(list_sold, more=required)
    (problem,) = (await deploy.check(more=required)).problems
    assert problem.field.startswith("items[3]")


async def test_keys_have_to_fit_their_new_hint_as_they_are(deploy):
    await deploy(fill)
    assert await deploy(list_sold, key=int | str) == [3, 1, 2]
    with pytest.raises(StateUnreadable, match="keys do not fit"):
        await deploy(list_sold, key=float)


async def test_an_upgrade_can_rename_it(deploy):
    await deploy(fill)
    release = {"name": "stock", "convert": lambda fields: {"stock": fields["items"]}}
    await deploy(lambda state, _: state.stock.pop(3), **release)
    assert await deploy(lambda state, _: list(state.stock), **release) == [1, 2]


@pytest.mark.parametrize("new", [dict, StoredDict])
async def test_an_upgrade_can_replace_it(deploy, new):
    await deploy(fill)
    assert await deploy(list_sold, convert=lambda fields: fields | {"items": new()}) == []


@pytest.mark.parametrize(
    ("convert", "text"),
    [
        (lambda fields: {"items": dict(fields["items"])}, "add a second field"),
        (lambda fields: {"items": [fields["items"]]}, "nested or doubled"),
        (lambda fields: fields | {"again": fields["items"]}, "nested or doubled"),
    ],
)
async def test_an_upgrade_that_does_more_is_refused_and_harms_nothing(deploy, convert, text):
    await deploy(fill)
    with pytest.raises(StateUnreadable, match=text):
        await deploy(list_sold, convert=convert)
    assert await deploy(list_sold) == [3, 1, 2]
