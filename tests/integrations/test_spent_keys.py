"""Which calls spend an idempotency key, and which keys are the same."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest

from holon_actors import Engine, NotFound, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.durable.served import ServedJobs
from holon_actors.integrations.consuming.disposition import without_blame
from holon_actors.integrations.consuming.settings import ConsumerSettings
from holon_actors.integrations.consuming.source import Message, exact_key
from holon_actors.integrations.kafka.letters import texts_of
from holon_actors.runtime import Execution
from holon_actors.serving import Call, Catalog, Code, FlowServer, MemoryStore
from tests.actors.kit import virtual
from tests.durable.kit import simulated
from tests.support.waiting import until


@asynccontextmanager
async def serving(served: Any, slots: int = 1) -> AsyncIterator[FlowServer]:
    clock = asyncio.get_running_loop().time
    async with Engine(max_concurrency=slots) as engine:
        store = MemoryStore(clock)
        yield FlowServer(Catalog([served]), engine, clock=clock, rng=random.Random(1), store=store)


def record(served: Any, key: bytes, value: bytes = b"1", *, is_old: bool = False) -> Call:
    """Return the call for a record. An old one is as 0.3.0 has read it."""
    settings = ConsumerSettings.of(
        served,
        owner="test",
        format="json",
        concurrency=1,
        max_attempts=1,
        timeout=30.0,
        priority="normal",
        output=None,
        letters=None,
        halts=False,
    )
    headers = [("Idempotency-Key", key)]
    message = Message("s", "0", value, None, headers=texts_of(headers))
    message.exact_key = None if is_old else exact_key(message.headers, headers)
    call = settings.call_of(message)
    if is_old:
        call._group = None
    return call


@pytest.mark.parametrize("end", ["timeout", "cancellation"])
@virtual
async def test_a_call_that_ends_in_the_queue_releases_its_key(end: str) -> None:
    ran, go_on = [], asyncio.Event()

    @flow(idempotent=False)
    async def pay(order: int) -> None:
        ran.append(order)
        await go_on.wait()

    async with serving(pay) as server:
        busy = server.detach(Call(flow="pay", input=1))
        await until(lambda: ran)
        timeout = 0.01 if end == "timeout" else None
        call = Call(flow="pay", input=2, idempotency_key="k", timeout=timeout)
        queued = server.detach(call)
        if end == "cancellation":
            await until(lambda: call.execution is not None)
            queued.cancel()
        await asyncio.wait([queued])
        go_on.set()
        await busy
        assert (await server.answer(Call(flow="pay", input=2, idempotency_key="k"))).code is Code.OK
    assert ran == [1, 2]
    if end == "timeout":
        assert without_blame(call, queued.result()).code is Code.TIMED_OUT
        call.timeout = None  # as if it were the consumer's own
        assert without_blame(call, queued.result()).code is Code.OVERLOADED


@pytest.mark.parametrize("error", [NotFound("no customer"), OSError("away"), None], ids=repr)
@pytest.mark.parametrize(("idempotent", "runs"), [(None, 2), (False, 1)])
@simulated
async def test_a_failed_record_releases_its_key_unless_it_may_run_only_once(
    world, error, idempotent, runs
):
    ran = []

    @flow(idempotent=idempotent)
    async def bill(order: int) -> None:
        ran.append(order)
        if error is not None:
            raise error
        await asyncio.sleep(60)

    async with serving(bill) as server:
        for _ in range(2):
            await server.answer(record(bill, b"k"))
    assert len(ran) == runs


@pytest.mark.parametrize("durable", [False, True])
@simulated
async def test_binary_keys_stay_apart_and_match_what_an_earlier_release_stored(world, durable):
    served = flow(world.step("top_up"), name="top_up", durable=durable)
    async with serving(served) as server:
        jobs = server.jobs = ServedJobs(DurableEngine(world.sim.store()))
        await jobs.start(server.engine, server.catalog)

        async def runs_after(*calls: Call) -> int:
            for call in calls:
                assert (await server.answer(call)).code is Code.OK
            await asyncio.sleep(2)
            return world.runs["top_up"]

        keys = b"\xfe", b"\xff", "\N{REPLACEMENT CHARACTER}".encode()
        assert await runs_after(*(record(served, key) for key in keys * 2)) == 3
        assert await runs_after(record(served, b"a\xff", is_old=True)) == 4
        assert await runs_after(record(served, b"a\xff")) == 4
        assert await runs_after(record(served, b"a\xfe", b"2")) == 5
        await jobs.stop()


@pytest.mark.parametrize("key", [b"text", b"\xff"])
@simulated
async def test_each_durable_flow_that_reads_a_record_gets_one_job_for_its_key(world, key):
    store = world.sim.store()
    for name in ("bill", "ship"):
        served = flow(world.step(name), name=name, durable=True)
        async with serving(served) as server:
            jobs = server.jobs = ServedJobs(DurableEngine(store))
            await jobs.start(server.engine, server.catalog)
            for _ in range(2):
                assert (await server.answer(record(served, key))).code is Code.OK
            await asyncio.sleep(2)
            await jobs.stop()
    assert (world.runs["bill"], world.runs["ship"]) == (1, 1)


@pytest.mark.parametrize(("first", "code"), [(b'"invalid"', Code.OK), (b"1", Code.KEY_REUSED)])
@virtual
async def test_a_record_waits_while_another_input_has_its_key(first: bytes, code: Code) -> None:
    class SlowStore(MemoryStore):
        async def begin(self, *given: Any, again: bool) -> Any:
            found = await super().begin(*given, again=again)
            await asyncio.sleep(1)
            return found

    @flow
    def bill(order: int) -> None:
        pass

    clock = asyncio.get_running_loop().time
    async with Engine() as engine:
        store = SlowStore(clock)
        server = FlowServer(Catalog([bill]), engine, clock=clock, rng=random.Random(1), store=store)
        racing = (server.answer(record(bill, b"k", each)) for each in (first, b"2"))
        assert (await asyncio.gather(*racing))[1].code is Code.KEY_IN_USE
        assert (await server.answer(record(bill, b"k", b"2"))).code is code


async def passed_on(order):
    return order


WAITS = {
    "retries": lambda pay: flow(pay, max_concurrency=1, retries=2),
    "timeout": lambda pay: flow(pay, max_concurrency=1, timeout=600),
    "first stage": lambda pay: flow(pay, max_concurrency=1) | passed_on,
    "rate_limit": lambda pay: flows.rate_limit(pay, "1/10s"),
    "throttle": lambda pay: flows.throttle(pay, 10).retry(),
    "fallback": lambda pay: flows.fallback(flow(pay, max_concurrency=1), passed_on),
    "result": lambda pay: flows.rate_limit(pay, "1/10s").result(),
    "later stage": lambda pay: passed_on | flow(pay, max_concurrency=1),
    "later rate": lambda pay: passed_on | flows.throttle(pay, 10),
}


@pytest.mark.parametrize("name", WAITS)
@virtual
async def test_a_call_that_ends_in_a_wait_releases_its_key_if_nothing_has_run(name: str) -> None:
    ran = []

    async def pay(order: int) -> int:
        ran.append(order)
        await asyncio.sleep(10)
        return order

    def call(**options: Any) -> Call:
        return Call(flow="pay", input=2, idempotency_key="k", **options)

    async with serving(flow(WAITS[name](pay), name="pay"), slots=4) as server:
        busy = server.detach(Call(flow="pay", input=1))
        await until(lambda: ran)
        assert (await server.detach(call(timeout=1))).code is Code.TIMED_OUT
        await busy
        answer = await server.detach(call())
    expected = (Code.OUTCOME_UNKNOWN, [1]) if "later" in name else (Code.OK, [1, 2])
    assert (answer.code, ran) == expected


@virtual
async def test_a_limit_that_a_call_has_skipped_at_first_does_not_release_its_key() -> None:
    charged, paced = [], flows.throttle(passed_on, 10)
    made = flow(flows.maybe(paced) | charged.append | paced, name="pay")
    async with serving(made) as server:
        await server.detach(Call(flow="pay", input=None))
        for code in (Code.TIMED_OUT, Code.OUTCOME_UNKNOWN):
            call = Call(flow="pay", input=None, idempotency_key="k", timeout=1)
            assert (await server.detach(call)).code is code
    assert len(charged) == 2


def batched(ran: list[int]) -> Any:
    async def pay(orders: list[int]) -> list[int]:
        ran.extend(orders)
        await asyncio.sleep(10)
        return orders

    return flows.batch(pay, 5, 2)


@pytest.mark.parametrize(("timeout", "code"), [(1, Code.OK), (3, Code.OUTCOME_UNKNOWN)])
@virtual
async def test_a_call_that_ends_before_its_batch_starts_releases_its_key(timeout, code) -> None:
    ran: list[int] = []
    async with serving(flow(batched(ran), name="pay"), slots=4) as server:
        other = server.detach(Call(flow="pay", input=1))
        call = Call(flow="pay", input=2, idempotency_key="k", timeout=timeout)
        assert (await server.detach(call)).code is Code.TIMED_OUT
        await other
        assert (await server.detach(Call(flow="pay", input=2, idempotency_key="k"))).code is code
    assert sorted(ran) == [1, 2]


@pytest.mark.parametrize("name", ["batch", "throttle"])
@pytest.mark.parametrize("steps", range(8))
@virtual
async def test_a_call_that_is_cancelled_just_as_its_wait_ends_runs_at_most_once(name, steps):
    ran: list[int] = []
    made = batched(ran) if name == "batch" else flows.throttle(ran.append, 2)
    async with serving(flow(made, name="pay"), slots=4) as server:
        other = server.detach(Call(flow="pay", input=1))
        waiting = server.detach(Call(flow="pay", input=2, idempotency_key="k"))
        await asyncio.sleep(2)
        for _ in range(steps):
            await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([other, waiting])
        await server.detach(Call(flow="pay", input=2, idempotency_key="k"))
    assert ran.count(2) <= 1


@pytest.mark.parametrize("is_over", [False, True])
def test_a_call_whose_caller_has_seen_it_end_in_a_wait_does_not_go_on(is_over: bool) -> None:
    made = flows.throttle(passed_on, 10)
    execution = SimpleNamespace(flow=made, has_begun=None, withdrawn=False, done=lambda: is_over)
    execution.host = SimpleNamespace(loop=SimpleNamespace(time=lambda: 0.0))
    may_go_on = Execution._start_waiting(execution, [made.body])
    assert execution.has_begun is False
    assert may_go_on() is not is_over


@virtual
async def test_a_task_that_a_batch_has_started_joins_a_later_batch() -> None:
    later = []

    async def send(orders: list[int]) -> list[int]:
        if orders == [1]:
            later.append(asyncio.create_task(made(2)))
        await asyncio.sleep(0)
        return orders

    made = flows.batch(send, 5, 1)
    async with Engine() as engine:
        assert (await engine.submit(made, 1), await later[0]) == (1, 2)


@virtual
async def test_a_call_whose_fallback_has_run_after_a_wait_spends_its_key() -> None:
    ran = []

    async def pay(order: int) -> None:
        ran.append(order)
        await asyncio.sleep(10)

    made = flows.fallback(flows.timeout(flows.throttle(passed_on, 60), 1), pay)
    async with serving(flow(made, name="pay")) as server:
        await server.detach(Call(flow="pay", input=1))
        for code in (Code.TIMED_OUT, Code.OUTCOME_UNKNOWN):
            call = Call(flow="pay", input=2, idempotency_key="k", timeout=5)
            assert (await server.detach(call)).code is code
    assert ran == [2]


LATER_ROUNDS = {
    "repeat": lambda step: flows.repeat(step, 3),
    "loop": lambda step: flows.loop(step, bool),
    "retry": lambda step: (step | (lambda _: 1 / 0)).retry(),
}


@pytest.mark.parametrize("name", LATER_ROUNDS)
@pytest.mark.parametrize("is_async", [False, True])
@virtual
async def test_a_check_that_fails_after_an_earlier_round_spends_the_key(name, is_async) -> None:
    charged = []

    def charge(balance: int) -> int:
        charged.append(balance)
        return balance

    step = flows.validate(lambda balance: balance > 0 and not charged, "too low") | charge
    made = LATER_ROUNDS[name](step | passed_on if is_async else step)
    async with serving(
        flow(made, name="pay", isolation="auto" if is_async else "inline")
    ) as server:
        for balance, code in ((-1, Code.INVALID_INPUT), (5, Code.REJECTED), (5, Code.REJECTED)):
            call = Call(flow="pay", input=balance, idempotency_key="k")
            assert (await server.answer(call)).code is code
    assert charged == [5]
