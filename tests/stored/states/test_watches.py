"""A read encodes nothing while a watch finds the state as it was, and no change escapes a watch."""

import asyncio
import copy
import random
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, NamedTuple

import pytest
from pydantic import BaseModel, PrivateAttr

from holon_actors import ActorSystem, StoredActor, handler
from holon_actors.persistence.codec import values
from holon_actors.stored.states.codec import StateCodec
from holon_actors.stored.states.watches import Watch
from holon_actors.stored.writes import recorder
from tests.support.soak import runs


@dataclass
class Plain:
    first: Any = 0
    second: Any = 0


@dataclass(slots=True)
class Slotted:
    first: Any = 0
    second: Any = 0


class Model(BaseModel, extra="allow"):
    first: Any = 0
    second: Any = 0
    _own: Any = PrivateAttr(0)


class Pair(NamedTuple):
    first: Any
    second: Any


LEAVES = (0, 1, 1.0, True, 0.0, -0.0, "", "a", b"a", None, Decimal("1.0"), Decimal("1.00"))
BUILDERS = (
    list,
    deque,
    tuple,
    lambda parts: dict(enumerate(parts)),
    lambda parts: OrderedDict(enumerate(parts)),
    lambda parts: defaultdict(list, enumerate(parts)),
    lambda parts: Plain(*parts),
    lambda parts: Slotted(*parts),
    lambda parts: Pair(*parts),
    lambda parts: Model(first=parts[0], third=parts[1]),
    lambda _: {1, "a"},
    lambda _: Counter("aab"),
)


def draw_value(rng, depth, mutables):
    if depth == 0:
        return rng.choice(LEAVES)
    value = rng.choice(BUILDERS)([draw_value(rng, rng.randrange(depth), mutables) for _ in "ab"])
    if not isinstance(value, tuple):
        mutables.append(value)
    return value


def change(rng, target):
    leaf = rng.choice(LEAVES)
    if isinstance(target, set):
        target.symmetric_difference_update({rng.choice((1, 2, "a"))})
    elif isinstance(target, dict):
        key = rng.choice(list(target))
        value = target.pop(key) if rng.random() < 0.5 else leaf
        target[rng.choice((key, "new"))] = 1 if isinstance(target, Counter) else value
    elif isinstance(target, list | deque):
        rng.choice((target.reverse, target.pop, lambda: target.__setitem__(0, leaf)))()
    else:
        names = ("first", "second", "third", "_own")
        setattr(target, rng.choice(names if isinstance(target, Model) else names[:2]), leaf)


@pytest.mark.parametrize("first_seed", range(runs(20, quick=2)))
def test_a_value_whose_bytes_differ_is_never_unchanged(first_seed):
    for seed in range(500 * first_seed, 500 * (first_seed + 1)):
        rng = random.Random(seed)
        mutables = []
        state = Plain(draw_value(rng, 4, mutables), [])
        watch = Watch(state)
        before = values.dump(state, any_class=True)
        assert watch.is_unchanged(state), seed
        change(rng, rng.choice([state, *mutables]))
        is_same = values.dump(state, any_class=True) == before
        assert is_same or not watch.is_unchanged(state), seed


class Tags(list):
    pass


@pytest.mark.parametrize("part", [Tags(), bytearray(b"a"), object()])
def test_a_value_with_an_unknown_class_is_never_unchanged(part):
    state = Plain([{"deep": part}])
    assert not Watch(state).is_unchanged(state)


def test_an_equal_copy_of_the_state_is_not_the_watched_one():
    state = Plain([1])
    assert not Watch(state).is_unchanged(copy.copy(state))


def test_a_field_that_only_its_class_has_is_watched():
    @dataclass
    class Late:
        part: Any = field(default=Pair([], 0), init=False)

    state = Late()
    watch = Watch(state)
    assert watch.is_unchanged(state)
    state.part.first.append(1)
    assert not watch.is_unchanged(state)


@dataclass
class Lines:
    lines: list[Plain] = field(default_factory=lambda: [Plain(number) for number in range(500)])


class Order(StoredActor[Lines]):
    @handler
    def add(self, amount: int) -> int:
        if amount:
            self.state.lines[7].second += amount
        return self.state.lines[7].second

    @handler
    def add_later(self) -> None:
        self.system.loop.call_soon(self.add, 1)


@pytest.fixture
def encodings(monkeypatch):
    calls = []
    dump = StateCodec.dump

    def count(*args, **kwargs):
        calls.append(1)
        return dump(*args, **kwargs)

    monkeypatch.setattr(StateCodec, "dump", count)
    return calls


async def test_reads_encode_nothing_and_a_change_among_them_is_stored(encodings, tmp_path):
    store = str(tmp_path / "orders.db")
    async with ActorSystem("first") as system:
        system.cluster.host(Order, store=store)
        order = system.cluster.ref(Order, "one")
        for _ in range(4):
            await order.ask(Order.add(0))
        encodings.clear()
        for amount in (0, 0, 0, 5, 0, 0, 0):
            await order.ask(Order.add(amount))
        assert len(encodings) == 1
        await order.ask(Order.add_later())
        await asyncio.sleep(0)
        assert await order.ask(Order.add(0)) == 6
    async with ActorSystem("second") as system:
        system.cluster.host(Order, store=store)
        assert await system.cluster.ref(Order, "one").ask(Order.add(0)) == 6


@pytest.mark.parametrize(("slow_s", "count"), [(0.0, 1), (3_600.0, 0)])
async def test_states_that_are_slow_to_serialize_get_one_warning(
    monkeypatch, caplog, slow_s, count
):
    monkeypatch.setattr(recorder, "_TIMED_BYTES", 1_000)
    monkeypatch.setattr(recorder, "_SLOW_ENCODING_S", slow_s)
    async with ActorSystem("shop") as system:
        system.cluster.host(Order, store=":memory:")
        for key in "ab" * 5:
            await system.cluster.ref(Order, key).ask(Order.add(1))
    texts = [record.getMessage() for record in caplog.records if record.module == "recorder"]
    assert len(texts) == count
    assert all("bytes takes" in text and "StoredDict" in text for text in texts)


async def test_a_key_that_only_writes_gets_no_watch(monkeypatch):
    monkeypatch.delattr(Watch, "_add_all")
    async with ActorSystem("shop") as system:
        system.cluster.host(Order, store=":memory:")
        order = system.cluster.ref(Order, "one")
        assert [await order.ask(Order.add(1)) for _ in range(9)] == list(range(1, 10))
