"""When the owner of a lock learns of its loss, on virtual time, with a server that tests play."""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress
from typing import Any

import pytest
from redis.asyncio import Redis

from holon_actors import ConfigError
from holon_actors.integrations.redis import LockLost, RedisLock
from holon_actors.integrations.redis.scripts import LOCK, RENEW
from holon_actors.util import forks
from tests.support.virtual_time import run_virtual
from tests.support.waiting import until

TTL_S = 9.0


class Server:
    """Has one key. Answers to `LOCK` take `late_s`, and renewals fail from `away_at` on."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.expires_at = 0.0
        self.late_s: list[float] = []
        self.away_at = 0.0
        self.fails_after_s = 0.0
        self.swallows = False  # the first cancellation of a renewal
        scripts = {LOCK: self._take, RENEW: self._renew}
        monkeypatch.setattr(Redis, "register_script", lambda _, text: scripts.get(text, self._free))

    async def _take(self, *_: Any) -> int:
        self.expires_at = now() + TTL_S
        await asyncio.sleep(self.late_s.pop() if self.late_s else 0.0)
        return 1

    async def _renew(self, *_: Any) -> int:
        if now() < self.away_at:
            self.expires_at = now() + TTL_S
            return 1
        if self.swallows:
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
        await asyncio.sleep(self.fails_after_s)
        raise ConnectionError

    async def _free(self, *_: Any) -> int:
        return 1


def now() -> float:
    return asyncio.get_running_loop().time()


def lose_lock(server: Server) -> None:
    async def work() -> None:
        async with RedisLock(url="redis://127.0.0.1:1", name="report", ttl=TTL_S):
            try:
                await asyncio.Event().wait()
            finally:
                told_at.append(now())

    told_at = list[float]()
    with pytest.raises(LockLost):
        run_virtual(work())
    assert told_at == [pytest.approx(server.expires_at - 0.02 * TTL_S)]


@pytest.mark.parametrize("away_at", [0.0, 20.0])
@pytest.mark.parametrize("fails_after_s", [0.0, 1.0, 2.9, 5.0, 100.0])
def test_an_owner_whose_renewals_fail_is_told_before_the_key_expires(
    away_at: float, fails_after_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = Server(monkeypatch)
    server.away_at, server.fails_after_s = away_at, fails_after_s
    lose_lock(server)


@pytest.mark.parametrize("late_s", [2.0, 8.0, 20.0])
def test_the_time_of_a_lock_counts_from_the_request_and_not_from_a_late_answer(
    late_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = Server(monkeypatch)
    server.late_s = [late_s]
    lose_lock(server)


def test_a_client_that_overlooks_a_cancellation_does_not_delay_the_news_of_a_loss(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    server = Server(monkeypatch)
    server.swallows, server.fails_after_s = True, 100.0
    lose_lock(server)


def test_a_task_that_enters_its_lock_again_is_told_so(monkeypatch: pytest.MonkeyPatch) -> None:
    async def work() -> None:
        lock = RedisLock(url="redis://127.0.0.1:1", name="report", ttl=TTL_S)
        async with lock:
            with pytest.raises(ConfigError, match="held by this task"):
                await lock.__aenter__()

    Server(monkeypatch)
    run_virtual(work())


def test_an_owner_that_blocks_the_loop_beyond_its_ttl_is_told_at_the_end(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def work() -> None:
        async with RedisLock(url="redis://127.0.0.1:1", name="report", ttl=TTL_S):
            asyncio.get_running_loop()._jumping.now_s += TTL_S

    Server(monkeypatch)
    with pytest.raises(LockLost, match="expired"):
        run_virtual(work())


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_cancellation_that_meets_the_loss_of_a_lock_still_cancels(
    is_cancelled: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def work() -> None:
        async with asyncio.timeout(TTL_S + 1 if is_cancelled else None):
            async with RedisLock(url="redis://127.0.0.1:1", name="report", ttl=TTL_S):
                try:
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(TTL_S)

    Server(monkeypatch)
    with pytest.raises(TimeoutError if is_cancelled else LockLost):
        run_virtual(work())


def test_a_copy_in_another_process_does_not_wait_for_the_local_lock_of_its_original(monkeypatch):
    Server(monkeypatch)

    async def main() -> int:
        lock = RedisLock(url="redis://127.0.0.1:1", name="report", ttl=TTL_S)
        await lock._local_lock.acquire()  # as a task of the parent has, which a fork does not copy
        monkeypatch.setattr(forks, "_PROGRAM", "another")
        async with asyncio.timeout(1), lock as token:
            return token

    assert run_virtual(main()) == 1


def test_tasks_of_two_threads_take_turns(monkeypatch):
    Server(monkeypatch)
    lock = RedisLock(url="redis://127.0.0.1:1", name="report", ttl=3600)
    tokens = []

    async def enter() -> None:
        async with lock as token:
            tokens.append(token)

    async def main() -> None:
        async with lock as token:
            tokens.append(token)
            other_thread.start()
            await until(lambda: lock._local_lock._waiters)

    other_thread = threading.Thread(target=asyncio.run, args=(enter(),), daemon=True)
    asyncio.run(main())
    other_thread.join()

    assert len(tokens) == 2


def test_a_task_that_is_cancelled_as_it_gets_the_local_lock_passes_it_on(monkeypatch):
    Server(monkeypatch)

    async def main() -> int:
        lock = RedisLock(url="redis://127.0.0.1:1", name="report", ttl=TTL_S)
        await lock._local_lock.acquire()
        waiter = asyncio.create_task(lock.__aenter__())
        await asyncio.sleep(0)
        lock._local_lock.release()
        waiter.cancel()
        async with asyncio.timeout(1), lock as token:
            return token

    assert run_virtual(main()) == 1
