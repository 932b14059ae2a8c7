"""What is left of locks whose owners are cancelled, or lose their server."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from redis.asyncio import Redis

from holon_actors import flow
from holon_actors.integrations.redis import RedisLock, RedisStore
from holon_actors.integrations.redis import store as stores
from holon_actors.integrations.redis.scripts import LOCK, RENEW, UNLOCK


@flow(pure=True)
async def double(x: int) -> int:
    return 2 * x


async def cancel_instead_of_the_answer(answer: Any) -> None:
    await answer
    cancel_this_task()
    await asyncio.Event().wait()


def cancel_this_task() -> None:
    task = asyncio.current_task()
    assert task is not None
    task.cancel()


async def is_cancelled(work: Any) -> bool:
    task = asyncio.ensure_future(work)
    await asyncio.wait([task])
    return task.cancelled()


def replace_script(monkeypatch: pytest.MonkeyPatch, text: str, around: Any) -> None:
    register = Redis.register_script

    def replaced(self: Redis, script: str) -> Any:
        made = register(self, script)
        return (lambda *arguments: around(made, arguments)) if script is text else made

    monkeypatch.setattr(Redis, "register_script", replaced)


async def test_a_call_that_is_cancelled_as_it_gets_the_lock_of_a_result_holds_up_nobody(
    redis_url: str, client: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = Redis.set
    monkeypatch.setattr(Redis, "set", lambda *a, **k: cancel_instead_of_the_answer(write(*a, **k)))
    async with RedisStore(redis_url, prefix="cancelled") as store:
        assert await is_cancelled(double.memoize(store=store)(1))
    assert not await client.keys("cancelled:*")


async def test_a_task_that_is_cancelled_as_it_gets_a_lock_frees_it(
    redis_url: str, client: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    replace_script(monkeypatch, LOCK, lambda take, each: cancel_instead_of_the_answer(take(*each)))
    assert await is_cancelled(RedisLock(url=redis_url, name="early").__aenter__())
    assert not await client.exists("{early}:lock")


async def test_a_task_that_is_cancelled_as_it_leaves_the_block_frees_the_lock(
    redis_url: str, client: Redis
) -> None:
    async def work() -> None:
        async with RedisLock(url=redis_url, name="late"):
            cancel_this_task()

    assert await is_cancelled(work())
    assert not await client.exists("{late}:lock")


async def test_a_lock_that_cannot_be_freed_does_not_hide_what_became_of_the_work(
    redis_url: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def fail(*_: object) -> None:
        raise ConnectionError

    replace_script(monkeypatch, UNLOCK, fail)
    with pytest.raises(KeyError):
        async with RedisLock(url=redis_url, name="kept"):
            raise KeyError
    async with RedisStore(redis_url, prefix="kept") as store:
        assert await double.memoize(ttl=60.0, store=store)(1) == 2
    assert "{kept}:lock could not be released" in caplog.text


async def test_a_slow_result_is_computed_to_its_end_though_its_lock_could_not_be_renewed(
    redis_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_failed = asyncio.Event()

    async def fail(*_: object) -> None:
        has_failed.set()
        raise ConnectionError

    @flow(pure=True, name="slow")
    async def slow(x: int) -> int:
        await has_failed.wait()
        return x

    replace_script(monkeypatch, RENEW, fail)
    monkeypatch.setattr(stores, "HOLD_S", 0.003)
    async with RedisStore(redis_url, prefix="slow") as store:
        assert await slow.memoize(ttl=60.0, store=store)(1) == 1
