"""A pool changes its size while it runs, without losing a message."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from holon_actors import ActorStopped, Bounded, ConfigError, blocking
from holon_actors.actors.kernel.pools import staffing
from tests.actors.kernel.scene import LONG_S, Scene, everywhere, start_ask
from tests.actors.kernel.steps import FAIL, PING, WHO, do
from tests.actors.kit import PATIENT, Echo
from tests.support.waiting import until


async def second_of_two(scene: Scene, dispatcher: str, **options: Any) -> tuple[Any, Any]:
    """Return a pool and the worker that `resize(1)` removes."""
    pool = scene.pool(2, dispatcher, **options)
    await asyncio.gather(pool.ask(PING), pool.ask(PING))
    return pool, scene["pool/worker-2"]


async def shrink_and_check_that_it_waits(scene: Scene, pool: Any) -> asyncio.Future[None]:
    removal = asyncio.ensure_future(pool.resize(1))
    await scene.skip(1)
    assert (pool.size, removal.done()) == (1, False)
    assert scene["pool/worker-2"].is_alive
    return removal


@everywhere
async def test_a_removed_worker_handles_its_messages_also_after_a_failure(
    scene: Scene, dispatcher: str
) -> None:
    pool, worker = await second_of_two(scene, dispatcher)
    worker.tell(do(("wait", "busy")))
    worker.tell(FAIL)
    queued = start_ask(worker, WHO)
    removal = await shrink_and_check_that_it_waits(scene, pool)
    assert [await pool.ask(WHO) for _ in range(2)] == ["worker-1"] * 2
    scene.open("busy")
    await removal
    assert await queued == "worker-2"
    assert not worker.is_alive


@everywhere
@pytest.mark.parametrize(
    ("postpone", "finish"),
    [(("stash_unless_open",), ("open",)), (("defer",), ("reply_later", "served"))],
    ids=["stash", "deferred reply"],
)
async def test_a_removed_worker_stays_until_it_has_replied(
    scene: Scene, dispatcher: str, postpone: Any, finish: Any
) -> None:
    pool, worker = await second_of_two(scene, dispatcher)
    asking = start_ask(worker, do(postpone))
    await worker.ask(PING)
    removal = await shrink_and_check_that_it_waits(scene, pool)
    worker.tell(do(finish))
    assert await asking == "served"
    await removal


@everywhere
async def test_a_removed_worker_gets_the_result_of_its_pipe(
    scene: Scene, dispatcher: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(staffing, "DEFAULT_S", LONG_S)
    pool, worker = await second_of_two(scene, dispatcher)
    await worker.ask(do(("pipe", "work", "result")))
    await scene.reached("work")
    removal = await shrink_and_check_that_it_waits(scene, pool)
    scene.open("work")
    await removal
    assert "worker-2 got result" in await scene.take_notes()


@everywhere
async def test_sends_that_wait_for_a_removed_worker_are_delivered(
    scene: Scene, dispatcher: str
) -> None:
    pool, worker = await second_of_two(scene, dispatcher, mailbox=Bounded(1))
    busy = await scene.occupy(worker, "busy")
    sends = asyncio.gather(*(pool.send(number) for number in range(8)))
    await scene.noted("worker-1 got 6")
    removal = await shrink_and_check_that_it_waits(scene, pool)
    scene.open("busy")
    await asyncio.gather(busy, sends, removal)
    handled = [note for note in await scene.take_notes() if note.startswith("worker-2 got")]
    assert handled == [f"worker-2 got {number}" for number in (1, 3, 5, 7)]


async def test_growing_takes_back_a_worker_that_is_being_removed(scene: Scene) -> None:
    pool, worker = await second_of_two(scene, "loop")
    busy = await scene.occupy(worker, "busy")
    removal = await shrink_and_check_that_it_waits(scene, pool)
    await asyncio.gather(pool.resize(2), removal)
    scene.open("busy")
    await busy
    assert scene["pool/worker-2"] is worker


@everywhere
@pytest.mark.parametrize("routing", ["round-robin", "consistent-hash"])
async def test_each_message_is_handled_once_while_several_threads_send_and_resize(
    scene: Scene, dispatcher: str, routing: str
) -> None:
    key = str if routing == "consistent-hash" else None
    pool = scene.pool(2, dispatcher, routing=routing, key=key)
    together = threading.Barrier(3)

    def send_and_resize(first: int) -> None:
        together.wait(30)
        for number in range(first, first + 100):
            pool.tell(number)
            if number % 10 == 0:
                pool.resize(1 + number // 10 % 3)

    await asyncio.gather(*(asyncio.to_thread(send_and_resize, first) for first in (0, 100, 200)))
    await pool.resize(1)
    await pool.ask(PING)
    handled = [int(note.split()[-1]) for note in await scene.take_notes() if " got " in note]
    assert sorted(handled) == list(range(300))


@everywhere
async def test_an_actor_resizes_the_pool_that_it_has_spawned(scene: Scene, dispatcher: str) -> None:
    owner = scene.spawn("owner", dispatcher)
    pool = await owner.ask(do(("add_pool", 1)))
    assert await owner.ask(do(("resize_pool", 3), ("pool_size",))) == 3
    busy = asyncio.gather(*(start_ask(pool, do(("wait", "busy"), ("who",))) for _ in range(3)))
    await scene.reached("busy", 3)
    shrinking = start_ask(owner, do(("resize_pool", 1), ("pool_size",)))
    await until(lambda: pool.size == 1)
    assert not shrinking.done()
    scene.open("busy")
    assert await shrinking == 1
    assert sorted(await busy) == ["worker-1", "worker-2", "worker-3"]
    with pytest.raises(ConfigError, match="at least 1"):
        await owner.ask(do(("resize_pool", 0)))


async def test_a_pool_that_has_stopped_cannot_be_resized(scene: Scene) -> None:
    pool = scene.pool(1, "loop")
    pool.stop()
    await pool.wait_stopped()
    with pytest.raises(ActorStopped):
        pool.resize(2)


@everywhere
def test_a_blocking_resize_returns_when_the_removed_workers_have_stopped(dispatcher: str) -> None:
    with blocking.ActorSystem("test", **PATIENT) as system, ThreadPoolExecutor(2) as threads:
        pool = system.spawn_pool(Echo, size=1, name="pool", dispatcher=dispatcher)
        pool.resize(2)
        replies = threads.map(pool.ask, range(100))
        pool.resize(1)
        assert system.lookup("/user/pool/worker-2") is None
        assert list(replies) == list(range(100))
        assert pool.size == 1
