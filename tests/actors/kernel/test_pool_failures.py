"""One worker's failures cost the other workers of a pool no message."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import Actor, ActorFailed, ActorStopped, ActorSystem, Directive, OneForOne
from tests.actors.kernel.scene import LONG_S, Scene, everywhere, start_ask
from tests.actors.kernel.steps import FAIL, PING, WHO, do
from tests.actors.kit import Heard, virtual
from tests.support.waiting import until

NO_RESTARTS = OneForOne(max_restarts=0, window=LONG_S)


@everywhere
async def test_a_worker_that_exceeds_its_restart_limit_loses_no_queued_message(
    scene: Scene, dispatcher: str
) -> None:
    pool = scene.pool(2, dispatcher, supervision=NO_RESTARTS)
    for each in (FAIL, PING, FAIL, PING):
        pool.tell(each)
    replies = await asyncio.gather(*(start_ask(pool, WHO) for _ in range(4)))
    assert replies == ["worker-1", "worker-2"] * 2
    assert (await scene.take_notes()).count("worker-2 built") == 1


@everywhere
async def test_the_pool_restarts_with_its_mailboxes_when_all_workers_exceed_their_limits(
    scene: Scene, dispatcher: str
) -> None:
    failures = Heard(scene.system, ActorFailed)
    pool = scene.pool(2, dispatcher, supervision=NO_RESTARTS)
    pool.tell(FAIL)
    pool.tell(FAIL)
    replies = await asyncio.gather(*(start_ask(pool, WHO) for _ in range(4)))
    assert replies == ["worker-1", "worker-2"] * 2
    assert [each.ref for each in failures].count(pool) == 1
    assert pool.size == 2


@everywhere
async def test_a_worker_that_cannot_start_gets_no_new_messages_until_it_can(
    scene: Scene, dispatcher: str
) -> None:
    failures = Heard(scene.system, ActorFailed)
    scene.broken.add("worker-1")
    pool = scene.pool(2, dispatcher, supervision=NO_RESTARTS, started=[("fail_while_broken",)])
    await failures.wait()
    assert [await pool.ask(WHO) for _ in range(3)] == ["worker-2"] * 3
    scene.broken.clear()
    await scene.skip(1)
    await scene["pool/worker-1"].ask(PING)
    assert {await pool.ask(WHO) for _ in range(2)} == {"worker-1", "worker-2"}


@everywhere
async def test_a_pool_serves_until_its_last_worker_has_stopped(
    scene: Scene, dispatcher: str
) -> None:
    pool = scene.pool(2, dispatcher, supervision=OneForOne(decide=lambda error: Directive.STOP))
    pool.tell(FAIL)
    await until(lambda: pool.size == 1)
    assert [await pool.ask(WHO) for _ in range(2)] == ["worker-2"] * 2
    pool.tell(FAIL)
    assert await pool.wait_stopped() == "failed"
    with pytest.raises(ActorStopped) as raised:
        await pool.ask(PING)
    assert isinstance(raised.value.__cause__, ValueError)


@pytest.mark.system
async def test_a_worker_whose_process_dies_loses_only_its_current_message(scene: Scene) -> None:
    pool = scene.pool(2, "process", supervision=NO_RESTARTS)
    pool.tell(do(("crash",)))
    replies = await asyncio.gather(*(start_ask(pool, WHO) for _ in range(4)))
    assert replies == ["worker-2", "worker-1"] * 2


@virtual
async def test_a_replaced_worker_that_cannot_be_built_does_not_fail_the_pool() -> None:
    errors: list[Exception] = []

    class Connecting(Actor):
        def __init__(self) -> None:
            if errors and self.ref.path.endswith("worker-2"):
                raise errors.pop()

        def receive(self, message: Any, sender: Any) -> Any:
            raise message

    async with ActorSystem("test", supervision=OneForOne(max_restarts=1)) as system:
        pool = system.spawn_pool(Connecting, size=2, name="p", supervision=OneForOne(1))
        system.lookup("/user/p/worker-2").stop()
        await asyncio.sleep(1)
        errors.append(ConnectionError())
        for _ in range(2):
            pool.tell(ValueError())
        await asyncio.sleep(1)
        assert not errors
        assert [actor.state for actor in system.snapshot()] == ["running"] * 3
