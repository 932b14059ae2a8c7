"""A store of idempotency keys that stands still, while callers leave and servers drain."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable

import pytest

from holon_actors import Engine, flow
from holon_actors.serving import Answer, Call, Catalog, Code, FlowServer, MemoryStore, Record
from tests.support.virtual_time import run_virtual


class Slow(MemoryStore):
    """Stands still at one method, until the test lets it go on."""

    def __init__(self, step: str) -> None:
        super().__init__(asyncio.get_running_loop().time)
        self._step = step
        self.reached = asyncio.Event()
        self.goes_on = asyncio.Event()
        self.error: Exception | None = None

    async def _at(self, step: str) -> None:
        if step == self._step:
            self.reached.set()
            await self.goes_on.wait()
            if self.error is not None:
                raise self.error

    async def begin(self, key: str, fingerprint: str, hold: float, *, again: bool) -> Record | None:
        await self._at("begin")
        record = await super().begin(key, fingerprint, hold, again=again)
        await self._at("begun")
        return record

    async def renew(self, key: str, hold: float) -> None:
        await self._at("renew")
        await super().renew(key, hold)

    async def finish(self, key: str, answer: bytes, keep: float) -> None:
        await self._at("finish")
        await super().finish(key, answer, keep)


class Scene:
    """A server with a slow store, and a flow that takes as many seconds as it is told."""

    def __init__(self, engine: Engine, step: str) -> None:
        self.store = Slow(step)
        self.began = asyncio.Event()

        @flow(idempotent=False)
        async def work(seconds: float) -> str:
            self.began.set()
            await asyncio.sleep(seconds)
            return "done"

        self.clock = asyncio.get_running_loop().time
        self.server = FlowServer(
            Catalog(work), engine, clock=self.clock, rng=random.Random(1), store=self.store
        )

    def call(self, seconds: float, timeout: float | None = None) -> asyncio.Future[Answer]:
        call = Call(flow="work", input=seconds, idempotency_key="key", timeout=timeout)
        return asyncio.ensure_future(self.server.answer(call))


def play(step: str, act: Callable[[Scene], Awaitable[None]]) -> None:
    """Run a scene in virtual time."""

    async def main() -> None:
        async with asyncio.timeout(3600), Engine() as engine:
            await act(Scene(engine, step))

    run_virtual(main())


STEPS = [("begin", 0, Code.OVERLOADED), ("finish", 0, Code.OK)]


@pytest.mark.parametrize(("step", "seconds", "code"), [*STEPS, ("renew", 100, Code.TIMED_OUT)])
def test_a_call_without_a_deadline_does_not_wait_for_a_store_forever(
    step: str, seconds: float, code: Code
) -> None:
    async def act(scene: Scene) -> None:
        assert (await scene.call(seconds)).code is code

    play(step, act)


@pytest.mark.parametrize(("step", "seconds", "code"), [*STEPS, ("renew", 100, Code.CANCELLED)])
def test_a_drain_ends_soon_after_its_time_though_the_store_stands_still(
    step: str, seconds: float, code: Code
) -> None:
    async def act(scene: Scene) -> None:
        calling = scene.call(seconds)
        await scene.store.reached.wait()
        began = scene.clock()
        await scene.server.drain(1.0)
        assert scene.clock() - began < 5.0
        assert (await calling).code is code

    play(step, act)


def test_no_flow_begins_once_a_drain_has_given_up_and_its_key_is_free() -> None:
    async def act(scene: Scene) -> None:
        calling = scene.call(20)
        await scene.store.reached.wait()
        asyncio.get_running_loop().call_later(1.1, scene.store.goes_on.set)
        await scene.server.drain(1.0)
        assert (await calling).code is Code.DRAINING
        assert not scene.began.is_set()
        assert await scene.store.begin("key", "other", 1.0, again=False) is None

    play("begin", act)


@pytest.mark.parametrize("leaves", [True, False], ids=["it leaves", "its time is over"])
def test_a_key_that_was_taken_for_a_caller_that_gave_up_is_free_again(leaves: bool) -> None:
    async def act(scene: Scene) -> None:
        calling = scene.call(0, timeout=1.0)
        await scene.store.reached.wait()
        if leaves:
            calling.cancel()
        await asyncio.wait([calling])
        assert not scene.began.is_set()
        scene.store.goes_on.set()
        await asyncio.sleep(60.0)
        assert await scene.call(0) == Answer(Code.OK, "done")

    play("begun", act)


def test_a_caller_that_gave_up_does_not_free_the_key_of_another_call() -> None:
    async def act(scene: Scene) -> None:
        scene.store.goes_on.set()
        first = scene.call(20)
        await scene.began.wait()
        scene.store.goes_on.clear()
        assert (await scene.call(20, timeout=1.0)).code is Code.OVERLOADED
        scene.store.goes_on.set()
        await asyncio.sleep(1.0)
        assert (await scene.call(20)).code is Code.KEY_IN_USE
        assert (await first).code is Code.OK

    play("begun", act)


@pytest.mark.parametrize("answers", [True, False])
def test_a_drain_waits_briefly_for_the_key_of_a_caller_that_gave_up(answers: bool) -> None:
    async def act(scene: Scene) -> None:
        before = asyncio.all_tasks()
        await scene.call(0, timeout=1.0)
        if answers:
            asyncio.get_running_loop().call_later(0.5, scene.store.goes_on.set)
        await scene.server.drain(30.0)
        assert scene.clock() < 5.0
        assert asyncio.all_tasks() <= before
        scene.store.goes_on.set()
        assert (await scene.store.begin("key", "other", 1.0, again=False) is None) == answers

    play("begun", act)


def test_a_caller_that_leaves_while_its_answer_is_stored_gets_it_later() -> None:
    async def act(scene: Scene) -> None:
        calling = scene.call(0)
        await scene.store.reached.wait()
        calling.cancel()
        scene.store.goes_on.set()
        await asyncio.wait([calling])
        assert calling.cancelled()
        assert await scene.call(0) == Answer(Code.OK, "done")

    play("finish", act)


def test_an_error_of_the_store_does_not_swallow_a_cancellation() -> None:
    async def act(scene: Scene) -> None:
        scene.store.error = ConnectionError("the store is gone")
        scene.store.goes_on.set()
        calling = scene.call(20)
        await scene.began.wait()
        calling.cancel()
        await asyncio.wait([calling])
        assert calling.cancelled()

    play("renew", act)
