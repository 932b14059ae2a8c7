"""What a store knows of a key, over time and over the loss of servers."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.serving import MemoryStore, Record


@dataclass
class Clock:
    now: float = 0.0

    def __call__(self) -> float:
        return self.now


async def test_a_key_is_taken_once_until_its_answer_is_old() -> None:
    clock = Clock()
    store = MemoryStore(clock)
    assert await store.begin("k", "f", 10.0, again=False) is None
    assert await store.begin("k", "f", 10.0, again=True) == Record("f", "running")
    await store.finish("k", b"answer", 60.0)
    clock.now = 59.0
    assert await store.begin("k", "other", 10.0, again=True) == Record("f", "done", b"answer")
    clock.now = 60.0
    assert await store.begin("k", "other", 10.0, again=False) is None


async def test_a_key_that_nobody_renews_is_lost_and_taken_over_only_if_it_may_run_again() -> None:
    clock = Clock()
    store = MemoryStore(clock)
    await store.begin("k", "f", 10.0, again=False)
    clock.now = 9.0
    await store.renew("k", 10.0)
    clock.now = 18.0
    assert await store.begin("k", "f", 10.0, again=True) == Record("f", "running")
    clock.now = 19.0
    assert await store.begin("k", "f", 10.0, again=False) == Record("f", "lost")
    assert await store.begin("k", "other", 10.0, again=True) == Record("f", "lost")
    assert await store.begin("k", "f", 10.0, again=True) is None


async def test_a_forgotten_key_is_free() -> None:
    store = MemoryStore(Clock())
    await store.begin("k", "f", 10.0, again=False)
    await store.forget("k")
    assert await store.begin("k", "f", 10.0, again=False) is None


async def test_a_full_store_drops_old_answers_before_running_calls() -> None:
    store = MemoryStore(Clock(), max_size=2)
    await store.begin("running", "f", 10.0, again=False)
    for key in ("old", "new"):
        await store.begin(key, "f", 10.0, again=False)
        await store.finish(key, b"", 60.0)
    assert await store.begin("running", "f", 10.0, again=False) == Record("f", "running")
    assert await store.begin("new", "f", 10.0, again=False) == Record("f", "done")
    assert await store.begin("old", "f", 10.0, again=False) is None


async def test_large_answers_do_not_fill_the_memory() -> None:
    store = MemoryStore(Clock(), max_bytes=10)
    for key in ("old", "new"):
        await store.begin(key, "f", 10.0, again=False)
        await store.finish(key, b"123456", 60.0)
    assert await store.begin("new", "f", 10.0, again=False) == Record("f", "done", b"123456")
    assert await store.begin("old", "f", 10.0, again=False) == Record("f", "lost")
    assert await store.begin("old", "f", 10.0, again=True) is None
    await store.finish("old", b"longer than all", 60.0)
    assert await store.begin("old", "f", 10.0, again=False) == Record(
        "f", "done", b"longer than all"
    )
    assert await store.begin("new", "f", 10.0, again=False) == Record("f", "lost")


async def test_a_full_store_drops_lost_calls_before_newer_answers() -> None:
    clock = Clock()
    store = MemoryStore(clock, max_size=3)
    for key in ("lost", "lost too"):
        await store.begin(key, "f", 10.0, again=False)
    clock.now = 10.0
    for key in ("old", "new"):
        await store.begin(key, "f", 10.0, again=False)
        await store.finish(key, b"", 60.0)
    assert await store.begin("old", "f", 10.0, again=False) == Record("f", "done")


async def test_large_responses_make_room_first_and_their_calls_do_not_run_again() -> None:
    store = MemoryStore(lambda: 0.0, max_bytes=250_000)
    for key, size in (("small", 1), ("a", 100_000), ("b", 100_000), ("c", 100_000)):
        await store.begin(key, "f", 1.0, again=False)
        await store.finish(key, bytes(size), 1.0)
    found = [await store.begin(key, "f", 1.0, again=False) for key in ("small", "a", "b", "c")]
    assert [record.state for record in found] == ["done", "lost", "done", "done"]
