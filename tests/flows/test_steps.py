"""`flows.step`, the `Recorder`, idempotency keys, and the options of durable flows."""

from __future__ import annotations

import asyncio
import gc
import random
import threading
import weakref
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Any
from uuid import uuid4

import pytest

from holon_actors import ConfigError, Engine, NotAFlow, current_call, flow, flows, needs, resource
from holon_actors.flows import probing
from holon_actors.flows.probe import Recorder
from holon_actors.flows.running import StepInfo, current_step
from holon_actors.flows.steps import step_flow
from holon_actors.serving import Call, Catalog, FlowServer, MemoryStore
from holon_actors.testing import Simulation
from holon_actors.typed_values.files import UploadFile


@dataclass
class Client:
    base: int = 0

    def get(self, x: int) -> Any:
        return add_async(self.base, x)

    def __call__(self, x: int) -> int:
        return self.base + x


def add(x: int, y: int = 1) -> int:
    return x + y


async def add_async(x: int, y: int = 1) -> int:
    await asyncio.sleep(0)
    return x + y


class Log(Recorder):
    def __init__(self) -> None:
        self.seen: list[tuple[str, str]] = []

    async def call(self, flow: Any, value: Any) -> Any:
        self.seen.append((flow.meta.name, repr(value)))
        return "recorded"

    step = call


CALLS = {
    "add": (add, 3),
    "add_async": (add_async, 3),
    "abs": (abs, 2),
    "str": (str, "2"),
    "Client": (Client(5), 7),
    "Client.get": (Client(5).get, 7),
    "pipe": (flow(add) | add, 4),
}


@pytest.mark.parametrize("name", CALLS)
async def test_any_callable_is_a_step_with_its_name(name: str) -> None:
    fn, expected = CALLS[name]
    assert await flows.step(fn, 2) == expected
    with probing(Log()) as log:
        assert await flows.step(fn, 2) == "recorded"
    assert log.seen == [(name, "(2)")]


async def test_the_arguments_of_a_partial_are_part_of_the_input() -> None:
    assert await flows.step(partial(add, 1, y=2), y=5) == 6
    with probing(Log()) as log:
        await flows.step(partial(dict, [], fn=1), b=2)
    assert log.seen == [("dict", "([], fn=1, b=2)")]


async def test_a_recorder_takes_over_every_call_of_a_flow() -> None:
    added = flow(add_async)
    with probing(Log()) as log:
        await added(1, y=2)
        await added.retry().apply([1, 2])
        await flows.child(added)(1)
        await asyncio.gather(flows.sleep("7d"), flows.wait_for_event("go"))
    assert log.seen == [
        *[("add_async", "(1, y=2)"), ("retry", "[1, 2]"), ("child", "(1)")],
        *[("sleep", "None"), ("wait_for_event", "None")],
    ]


async def test_a_lambda_and_the_result_of_a_call_are_rejected() -> None:
    for nameless in (lambda: 1, partial(lambda x: x, 1)):
        with pytest.raises(ConfigError, match="lambda, which has no stable name"):
            await flows.step(nameless)
    with pytest.raises(NotAFlow, match=r"not flows.step\(f\(x\)\)"):
        await flows.step(add_async(1))


async def test_a_sync_step_runs_in_a_thread() -> None:
    assert await flows.step(threading.get_ident) != threading.get_ident()
    with pytest.raises(RuntimeError, match="StopIteration"):
        await flows.step(next, iter(()))


def test_an_engine_awaits_what_a_plain_callable_returns_also_in_a_simulation() -> None:
    async def main(sim: object = None) -> Any:
        async with Engine() as engine:
            return await engine.execute(step_flow(Client(5).get), 2)

    assert asyncio.run(main()) == Simulation().run(main) == 7


def test_only_steps_that_keep_no_object_alive_are_cached() -> None:
    assert all(step_flow(fn) is step_flow(fn) for fn in (uuid4, abs, Client))
    assert step_flow(datetime.now) is step_flow(partial(datetime.now, UTC))
    client = Client()
    alive = weakref.ref(client)
    step_flow(client.get), step_flow(client)
    del client
    gc.collect(1)
    assert alive() is None


@resource
def database() -> str:
    return "database"


async def yields() -> Any:
    yield 1


async def holds(db: str = needs(database)) -> None: ...


async def uploads(files: list[UploadFile] | None) -> None: ...


@pytest.mark.parametrize(
    ("function", "cause"),
    [(add, "async def"), (yields, "generator"), (holds, "'db' needs"), (uploads, "UploadFile")],
)
def test_a_function_that_cannot_be_replayed_cannot_be_durable(function: Any, cause: str) -> None:
    with pytest.raises(ConfigError, match=f"'{function.__name__}' has durable=True.*{cause}"):
        flow(function, durable=True)
    with pytest.raises(ConfigError, match=cause):
        flow(function).with_meta(durable=True)


@pytest.mark.parametrize("option", [{"durable": 1}, {"global_concurrency": 0}])
def test_an_invalid_option_of_a_durable_flow_is_rejected(option: dict[str, Any]) -> None:
    with pytest.raises(ConfigError, match=next(iter(option))):
        flow(add_async, **option)


def test_the_options_are_not_inherited() -> None:
    inner = flow(add_async, durable=True, global_concurrency=5)
    assert (inner.meta.durable, inner.meta.global_concurrency) == (True, 5)
    meta = inner.retry().meta
    assert (meta.durable, meta.global_concurrency) == (False, None)


@pytest.mark.parametrize(("local", "expected"), [(None, 2), (1, 1), (3, 2)])
def test_global_concurrency_limits_an_engine_without_a_store(local: Any, expected: int) -> None:
    running: set[int] = set()

    @flow(global_concurrency=2)
    async def work(x: int) -> int:
        running.add(x)
        await flows.sleep(1)
        together = len(running)
        running.remove(x)
        return together

    limited = work.with_meta(max_concurrency=local).retry()

    async def main(sim: Simulation) -> Any:
        async with Engine() as engine:
            return max(await asyncio.gather(*(engine.execute(limited, x) for x in range(5))))

    assert Simulation().run(main) == expected


def identify(_: Any = None) -> tuple[str | None, str]:
    return current_call().job_id, flows.idempotency_key()


async def in_step(step: StepInfo | None, call: Any, *args: Any) -> Any:
    async def run() -> Any:
        current_step.set(step)
        return await call(*args)

    return await asyncio.create_task(run())


A, A2, B = StepInfo("a", "key-a"), StepInfo("a", "key-a2"), StepInfo("b", "key-b")


def test_without_a_store_keys_are_random_and_a_simulation_repeats_them() -> None:
    async def main(sim: Simulation) -> Any:
        return identify(), identify()

    first, second = Simulation(1).run(main)
    assert (first, second) == Simulation(1).run(main)
    assert first != second
    assert first[0] is None
    assert first[1].isascii()
    assert len(first[1]) <= 64


async def test_a_durable_function_has_a_job_id_but_no_key() -> None:
    current_step.set(StepInfo("a", None))
    assert current_call().job_id == "a"
    with pytest.raises(ConfigError, match="call it inside a step"):
        flows.idempotency_key()


@pytest.mark.parametrize(
    "isolation", ["inline", "loop", "thread", pytest.param("process", marks=pytest.mark.system)]
)
async def test_the_step_is_known_in_every_isolation(isolation: Any) -> None:
    placed = flow(identify, isolation=isolation)
    async with Engine() as engine:
        for whole in (placed, flow(add_async) | placed):
            assert await in_step(A, engine.execute, whole, 1) == A[:2]
            assert (await engine.execute(whole, 1))[0] is None


async def test_a_server_does_not_run_a_call_as_the_step_that_makes_it() -> None:
    async with Engine() as engine:
        clock, catalog = asyncio.get_running_loop().time, Catalog([flow(identify)])
        server = FlowServer(
            catalog, engine, clock=clock, rng=random.Random(1), store=MemoryStore(clock)
        )
        answer = await in_step(A, server.answer, Call(flow="identify", input=1))
    assert answer.value[0] is None
    assert answer.value[1] != A.key


@pytest.mark.parametrize(
    "share",
    [
        lambda: flows.batch(lambda items: [identify()] * len(items), 2, 0),
        lambda: flows.debounce(identify, 1),
    ],
    ids=["batch", "debounce"],
)
def test_a_run_for_several_steps_has_a_key_of_its_own(share: Any) -> None:
    async def seen_by(*steps: StepInfo | None) -> Any:
        shared = share()
        (seen,) = set(await asyncio.gather(*(in_step(step, shared, 1) for step in steps)))
        return seen

    async def main(sim: Simulation) -> None:
        assert await seen_by(A) == A[:2]
        assert await seen_by(A, B) == await seen_by(A, B)
        seen = [await seen_by(*steps) for steps in ((A, B), (A, A2), (A, None), (A, None))]
        assert [job_id for job_id, _ in seen] == [None, "a", None, None]
        assert len({A.key, A2.key, B.key, *(key for _, key in seen)}) == 7

    Simulation(strategy="fifo").run(main)


@pytest.mark.parametrize("inner", [flow(identify), flows.sleep(0).result() | identify], ids=repr)
async def test_a_memoized_run_belongs_to_no_job_but_keeps_its_key_when_repeated(inner: Any) -> None:
    async def run() -> Any:
        seen = await flows.step(flows.memoize(inner), 1)
        assert identify() == A[:2]
        return seen

    job_id, key = await in_step(A, run)
    assert job_id is None
    assert key != A.key
    assert await in_step(A, run) == (None, key)
