"""The meaning of the three operations, which is the same in every store."""

from __future__ import annotations

import asyncio
import random
import time

import pytest

from holon_actors.storage.memory_store import Table
from holon_actors.storage.store import ABSENT, Range, Row, Write
from holon_actors.testing import Simulation
from tests.storage.stores.kit import ALL, increment, insert, keys_of, opened, rows_of, single
from tests.support.soak import runs

POSTGRES = pytest.param("postgres", marks=pytest.mark.services("postgres"))
KEYS = [b"", b"\0", b"\0\0", b"a", b"a\0", b"a\0b", b"aa", b"b", b"'; --", b"\x80", b"\xff" * 600]
KEYS += [b"k%d" % number for number in range(12)]


@pytest.fixture(params=["memory", "simulated", "sqlite", POSTGRES])
def run(request, tmp_path):
    """Runs `await test(store)` on a new store."""
    if request.param == "simulated":
        yield lambda test: Simulation(1).run(lambda sim: test(sim.store()))
        return
    local = {"memory": ":memory:", "sqlite": tmp_path / "store.db"}
    with opened(local.get(request.param) or request.getfixturevalue("postgres_url")) as store:
        yield lambda test: asyncio.run(test(store))


def test_a_write_is_applied_whole_if_its_guard_holds_and_else_not_at_all(run):
    async def test(store):
        assert await store.commit([insert(b"a", puts=[(b"a1", b"x"), (b"a2", b"y")])]) == [True]
        changes = {"puts": [(b"a3", b"")], "deletes": [b"a1"], "clears": [(b"a2", b"b")]}
        before = await rows_of(store)
        for expected in (ABSENT, 2):
            assert await store.commit([Write(b"a", expected, 3, b"", **changes)]) == [False]
        assert await rows_of(store) == before

        last = 2**63 - 1
        batch = [Write(b"z", 1, 2, b""), Write(b"a", 1, last, b"new", **changes)]
        assert await store.commit(batch) == [False, True]
        assert await rows_of(store) == [Row(b"a", last, b"new"), Row(b"a3", last, b"")]
        assert await store.commit(batch) == [False, False]  # a late duplicate
        assert await store.commit([Write(b"a", last, 5, None)]) == [True]
        assert await keys_of(store) == [b"a3"]

    run(test)


def test_an_empty_read_tells_the_time_and_an_empty_batch_does_nothing(run):
    async def test(store):
        assert await store.commit([]) == []
        before = time.time()
        snapshot = await store.read([])
        assert before - 0.001 <= snapshot.now <= time.time() + 0.001
        assert (list(snapshot.rows), list(snapshot.counts)) == ([], [])

    run(test)


def test_a_value_of_16_mb_and_a_batch_of_hundreds_of_writes_come_back_unchanged(run):
    large = random.Random(0).randbytes(2**16) * 2**8
    keys = [b"%03d" % number for number in range(300)]

    async def test(store):
        assert all(await store.commit([insert(b"large", large), *map(insert, keys)]))
        found = await store.read([single(key) for key in (b"large", *keys)], [ALL])
        assert [row.key for (row,) in found.rows] == [b"large", *keys]
        assert found.rows[0][0].value == large
        assert found.counts == [301]

    run(test)


def test_concurrent_compare_and_sets_lose_no_update(run):
    async def test(store):
        await asyncio.gather(*(increment(store, b"n") for _ in range(8)))
        assert await rows_of(store) == [Row(b"n", 8, b"")]

    run(test)


def test_a_read_never_sees_a_part_of_a_write(run):
    async def write(store):
        for stamp in range(1, 20):
            await store.commit([Write(b"a", stamp - 1, stamp, b"", [(b"z", b"." * 2000)])])

    async def test(store):
        writing = asyncio.ensure_future(write(store))
        while not writing.done():
            first, last = (await store.read([single(b"a"), Range(b"z", b"zz", 1, True)])).rows
            assert [row.stamp for row in first] == [row.stamp for row in last]
            await asyncio.sleep(0)
        await writing

    run(test)


def random_batch(rng: random.Random, table: Table) -> list[Write]:
    def value():
        return rng.randbytes(rng.choice([0, 1, 20, 1024, 1025, 20_000]))

    unused, batch = rng.sample(KEYS, len(KEYS)), []
    for _ in range(rng.randint(1, 4)):
        key = unused.pop()
        stamp = table.rows[key].stamp if key in table.rows else ABSENT
        expected = rng.choice([stamp, stamp, stamp, ABSENT, 7])
        guarded = None if expected != ABSENT and rng.random() < 0.3 else value()
        puts = [(unused.pop(), value()) for _ in range(rng.randint(0, 2))]
        deletes = [unused.pop() for _ in range(rng.randint(0, 2))]
        clears = [tuple(rng.choices(KEYS, k=2)) for _ in range(rng.choice([0, 0, 0, 1, 2]))]
        batch.append(Write(key, expected, rng.randrange(1, 2**63), guarded, puts, deletes, clears))
    return batch


def random_ranges(rng: random.Random) -> list[Range]:
    limits = [None, None, 0, 1, 3]
    return [
        Range(*rng.choices(KEYS, k=2), rng.choice(limits), rng.random() < 0.5)
        for _ in range(rng.randint(0, 6))
    ]


@pytest.mark.parametrize("seed", range(runs(20, quick=1)))
def test_random_operations_give_the_results_of_the_reference_table(run, seed):
    async def test(store):
        rng, table = random.Random(seed), Table()
        for _ in range(100):
            batch = random_batch(rng, table)
            assert await store.commit(batch) == table.commit(batch)
            wanted = [ALL, single(rng.choice(KEYS)), *random_ranges(rng)], random_ranges(rng)
            found = await store.read(*wanted)
            assert found == table.read(found.now, *wanted)

    run(test)


@pytest.mark.parametrize("count", [1, 100])
def test_a_write_is_applied_only_while_its_permit_exists(run, count):
    async def test(store):
        def make_writes(prefix, permit):
            return [insert(b"%s%d" % (prefix, number), permit=permit) for number in range(count)]

        await store.commit([insert(b"permit")])
        mixed = [*make_writes(b"a", b"permit"), *make_writes(b"b", b"other"), insert(b"c")]
        assert list(await store.commit(mixed)) == [True] * count + [False] * count + [True]
        await store.commit([Write(b"permit", 1, 2, None)])
        assert not any(await store.commit(make_writes(b"d", b"permit")))
        assert len(await keys_of(store)) == count + 1

    run(test)
