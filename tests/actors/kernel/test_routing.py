"""The choice of workers for a message: plain functions over names and loads."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from holon_actors import ConfigError
from holon_actors.actors.kernel.pools import routing
from holon_actors.actors.kernel.pools.routing import HashRing, make_router

NAMES = st.lists(st.text("abcdef0123", min_size=1, max_size=6), min_size=2, max_size=8, unique=True)


@dataclass(frozen=True)
class FakeWorker:
    name: str
    load: int = 0


def reraise(error: BaseException, message: object) -> None:
    raise error


def workers(count: int) -> tuple[FakeWorker, ...]:
    return tuple(FakeWorker(f"w{n}") for n in range(count))


@given(st.integers(1, 9), st.integers(0, 50))
def test_round_robin_goes_around_in_order(size: int, messages: int) -> None:
    route = make_router("round-robin", None, random.Random(1), reraise)
    all_of_them = workers(size)
    chosen = [route(all_of_them, n)[0].name for n in range(messages)]
    assert chosen == [f"w{n % size}" for n in range(messages)]


def test_round_robin_goes_on_when_workers_leave() -> None:
    route = make_router("round-robin", None, random.Random(1), reraise)
    for n in range(3):
        route(workers(4), n)
    assert [route(workers(2), n)[0].name for n in range(4)].count("w0") == 2


@given(st.lists(st.integers(0, 9), min_size=1, max_size=8))
def test_least_loaded_takes_the_first_of_the_lowest_load(loads: list[int]) -> None:
    pool = tuple(FakeWorker(f"w{n}", load) for n, load in enumerate(loads))
    chosen = make_router("least-loaded", None, random.Random(1), reraise)(pool, "m")
    assert [worker.name for worker in chosen] == [f"w{loads.index(min(loads))}"]


def test_random_reaches_everybody_and_repeats_with_its_seed() -> None:
    def draw() -> list[str]:
        route = make_router("random", None, random.Random(7), reraise)
        return [route(workers(4), n)[0].name for n in range(200)]

    assert set(draw()) == {"w0", "w1", "w2", "w3"}
    assert draw() == draw()


def test_broadcast_is_everybody() -> None:
    assert make_router("broadcast", None, random.Random(1), reraise)(workers(3), "m") == workers(3)


@settings(max_examples=30)
@given(NAMES, st.lists(st.integers(), min_size=1, max_size=50))
def test_equal_keys_go_to_the_same_worker(names: list[str], keys: list[int]) -> None:
    pool = tuple(FakeWorker(name) for name in names)
    route = make_router(
        "consistent-hash", lambda message: message["key"], random.Random(1), reraise
    )
    first = [route(pool, {"key": key, "n": 1}) for key in keys]
    again = [route(pool, {"key": key, "n": 2}) for key in keys]
    assert first == again


@settings(max_examples=30)
@given(NAMES, st.data())
def test_a_removed_name_moves_only_its_own_keys(names: list[str], data: st.DataObject) -> None:
    gone = data.draw(st.sampled_from(names))
    rest = [name for name in names if name != gone]
    before, after = HashRing(names), HashRing(rest)
    for key in range(300):
        owner = names[before.index_of(key)]
        if owner != gone:
            assert rest[after.index_of(key)] == owner


@settings(max_examples=30)
@given(NAMES, st.randoms())
def test_the_order_of_names_does_not_matter(names: list[str], rng: random.Random) -> None:
    shuffled = list(names)
    rng.shuffle(shuffled)
    a, b = HashRing(names), HashRing(shuffled)
    for key in range(100):
        assert names[a.index_of(key)] == shuffled[b.index_of(key)]


def test_the_ring_shares_keys_out_evenly() -> None:
    ring = HashRing([f"worker-{n}" for n in range(5)])
    shares = Counter(ring.index_of(key) for key in range(10_000))
    assert set(shares) == set(range(5))
    assert max(shares.values()) < 2 * min(shares.values())


def test_all_processes_agree_about_the_owner_of_a_key() -> None:
    """Fixed values: a change of the hash would move every key between versions."""
    ring = HashRing(["a", "b", "c"])
    assert [ring.index_of(key) for key in ("ada", "bob", "cyd", 1, 2, (3, "x"))] == [
        0,
        2,
        0,
        1,
        2,
        1,
    ]


@pytest.mark.parametrize(
    ("routing", "key", "names"),
    [
        ("fastest", None, "routing='fastest'"),
        ("consistent-hash", None, "needs key="),
        ("round-robin", len, "consistent-hash"),
    ],
)
def test_invalid_routings_are_refused(routing: str, key: object, names: str) -> None:
    with pytest.raises(ConfigError, match=names):
        make_router(routing, key, random.Random(1), reraise)  # type: ignore[arg-type]


def test_a_ring_that_has_changed_gives_each_key_the_owner_of_the_next_point(monkeypatch) -> None:
    monkeypatch.setattr(HashRing, "POINTS", 4)
    rng = random.Random(1)
    ring = HashRing(())
    for _ in range(40):
        names = [f"worker-{rng.randrange(30)}" for _ in range(rng.choice([1, 3, 20]))]
        ring.set_names(names)
        points = sorted(
            (routing._point(f"{name}#{replica}"), index)
            for index, name in enumerate(names)
            for replica in range(4)
        )
        for key in range(20):
            position = routing._point(repr(key))
            _, owner = next((point for point in points if point[0] > position), points[0])
            assert ring.index_of(key) == owner


def test_a_change_of_a_ring_hashes_only_the_new_names(monkeypatch) -> None:
    ring = HashRing(["a", "b", "c"])
    hashed = []
    monkeypatch.setattr(routing, "_point", lambda text: hashed.append(text[0]) or 1)
    ring.set_names(["b", "c", "d"])
    assert set(hashed) == {"d"}


def test_least_loaded_looks_no_further_than_the_first_idle_worker() -> None:
    idle = FakeWorker("idle")
    route = make_router("least-loaded", None, random.Random(1), reraise)
    assert route((FakeWorker("busy", 1), idle, object()), "message") == (idle,)
