"""What every way in to served flows has to do: a suite that each of them inherits.

A way in offers `serving`, a fixture: a function that starts a server of `FLOWS` and returns a
`WayIn` to it.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any, Protocol

import pytest

from holon_actors import flow
from holon_actors.flows import current_context
from holon_actors.runtime import time_remaining
from holon_actors.serving import Answer, Call, Code
from holon_actors.trace_context import TraceContext, current_trace
from tests.support.visits import visit_validated
from tests.support.waiting import until

__all__ = ["FLOWS", "Conformance", "FlowConformance", "Serving", "WayIn", "began"]

ran: Counter[str] = Counter()
gates: dict[str, asyncio.Event] = {}


@flow
def add(x: int, y: int = 1) -> int:
    ran["add"] += 1
    return x + y


@flow(idempotent=False)
async def wait_for(gate: str) -> str:
    """Wait until the test opens a gate."""
    ran[gate] += 1
    try:
        await gates.setdefault(gate, asyncio.Event()).wait()
    except asyncio.CancelledError:
        ran[f"{gate} cancelled"] += 1
        raise
    return gate


@flow
def fail(text: str) -> None:
    ran["fail"] += 1
    raise KeyError(text)


@flow
async def cancel_itself() -> None:
    raise asyncio.CancelledError


@flow
async def surroundings() -> dict[str, Any]:
    trace = current_trace.get()
    assert trace is not None
    left = time_remaining(asyncio.get_running_loop().time())
    found = {"trace": trace.trace_id, "span": trace.span_id, "left": left}
    return {**found, "state": trace.state, "baggage": trace.baggage, **current_context()}


FLOWS = {
    "add": add,
    "wait": wait_for,
    "poll": flow(wait_for.body.function, idempotent=True),
    "fail": fail,
    "cancel": cancel_itself,
    "surroundings": surroundings,
    "visit": flow(visit_validated),
}


class WayIn(Protocol):
    """A server, and a client that reaches it by the protocol under test."""

    async def call(self, call: Call) -> Answer: ...

    async def drain(self, timeout: float) -> int: ...


Serving = Callable[..., Awaitable[WayIn]]  # with `max_concurrency` and `queue_size`


async def began(gate: str) -> None:
    """Wait until a call waits at the gate."""
    await until(lambda: ran[gate])


class FlowConformance:
    """What holds for calls and for messages of a broker."""

    @pytest.fixture(autouse=True)
    def _closed_gates(self) -> None:
        ran.clear()
        gates.clear()

    async def test_a_result_is_the_answer(self, serving: Serving) -> None:
        way = await serving()
        assert await way.call(Call(flow="add", input={"x": 5, "y": 3})) == Answer(Code.OK, 8)
        assert await way.call(Call(flow="add", input=[5])) == Answer(Code.OK, 6)

    async def test_wrong_input_is_refused_with_flow_and_parameter(self, serving: Serving) -> None:
        answer = await (await serving()).call(Call(flow="add", input={"x": "five"}))
        assert answer.code is Code.INVALID_INPUT
        assert "'x'" in str(answer.error)

    async def test_an_error_of_the_flow_is_its_failure(self, serving: Serving) -> None:
        answer = await (await serving()).call(Call(flow="fail", input="secret"))
        assert answer.code is Code.FAILED

    async def test_a_flow_that_cancels_itself_has_failed_and_was_not_ended_by_its_server(
        self, serving: Serving
    ) -> None:
        answer = await (await serving()).call(Call(flow="cancel"))
        assert answer.code is Code.FAILED
        assert "CancelledError" in str(answer.error)

    async def test_a_call_ends_with_its_deadline_and_frees_its_slot(self, serving: Serving) -> None:
        way = await serving(max_concurrency=1)
        answer = await way.call(Call(flow="wait", input="deadline", timeout=0.05))
        assert answer.code is Code.TIMED_OUT
        assert (await way.call(Call(flow="add", input=1))).code is Code.OK

    async def test_a_flow_knows_the_time_that_its_caller_waits(self, serving: Serving) -> None:
        answer = await (await serving()).call(Call(flow="surroundings", timeout=500.0))
        assert 400 < answer.value["left"] < 510  # some protocols round it up

    async def test_calls_with_one_key_run_once(self, serving: Serving) -> None:
        way = await serving()
        call = Call(flow="add", input=[1, 2], idempotency_key="once")
        assert [(await way.call(call)).value for _ in range(3)] == [3, 3, 3]
        assert ran["add"] == 1
        other = await way.call(Call(flow="add", input=[1, 3], idempotency_key="once"))
        assert other.code is Code.KEY_REUSED

    async def test_a_key_whose_call_was_given_up_has_an_unknown_outcome(
        self, serving: Serving
    ) -> None:
        way = await serving()
        call = Call(flow="wait", input="lost", timeout=0.05)
        while not ran[call.input]:  # on a busy machine the time may be over before the flow begins
            name = f"{call.input}!"
            call = replace(call, input=name, idempotency_key=name, timeout=2 * (call.timeout or 0))
            assert (await way.call(call)).code is Code.TIMED_OUT
        patient = replace(call, timeout=None)
        while (code := (await way.call(patient)).code) is Code.KEY_IN_USE:
            pass  # the caller has given up a moment before the server
        assert code is Code.OUTCOME_UNKNOWN
        assert ran[call.input] == 1

    async def test_a_flow_runs_in_a_part_of_the_callers_trace(self, serving: Serving) -> None:
        way = await serving()
        above = TraceContext("1" * 32, "2" * 16, state="vendor=1", baggage="tenant=7,plan=free")
        answer = await way.call(Call(flow="surroundings", trace=above))
        assert answer.value["trace"] == above.trace_id
        assert answer.value["span"] != above.span_id
        assert (answer.value["state"], answer.value["baggage"]) == (above.state, above.baggage)
        assert (await way.call(Call(flow="surroundings"))).value["trace"] != above.trace_id

    async def test_a_call_does_not_see_the_context_variables_of_an_earlier_one(
        self, serving: Serving
    ) -> None:
        way = await serving()
        for name in "abc":
            answer = await way.call(Call(flow="visit", input=name))
            assert answer.value == f"validator {name}"


class Conformance(FlowConformance):
    """Inherited by the tests of each way in that answers calls."""

    async def test_an_unknown_flow_is_named_with_those_that_are_there(
        self, serving: Serving
    ) -> None:
        answer = await (await serving()).call(Call(flow="ad", input=1))
        assert answer.code is Code.NOT_FOUND
        assert "'ad'" in str(answer.error)
        assert "add" in str(answer.error)

    async def test_a_caller_that_gives_up_ends_an_idempotent_flow(self, serving: Serving) -> None:
        way = await serving()
        calling = asyncio.ensure_future(way.call(Call(flow="poll", input="cancel")))
        await began("cancel")
        calling.cancel()
        await until(lambda: ran["cancel cancelled"])

    async def test_a_full_server_refuses_at_once_and_says_when_to_come_back(
        self, serving: Serving
    ) -> None:
        way = await serving(max_concurrency=1, queue_size=1)
        first = asyncio.ensure_future(way.call(Call(flow="wait", input="full")))
        await began("full")
        calls = [asyncio.ensure_future(way.call(Call(flow="add", input=1))) for _ in range(2)]
        done, waiting = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        answer = done.pop().result()
        assert answer.code is Code.OVERLOADED
        assert answer.code.has_not_begun
        assert answer.retry_after is not None
        gates["full"].set()
        assert [(await each).code for each in (first, *waiting)] == [Code.OK, Code.OK]

    async def test_a_server_that_drains_ends_what_it_has_begun_and_takes_nothing_new(
        self, serving: Serving
    ) -> None:
        way = await serving()
        under_way = asyncio.ensure_future(way.call(Call(flow="wait", input="drain")))
        await began("drain")
        draining = asyncio.ensure_future(way.drain(30.0))
        await asyncio.sleep(0)
        answer = await way.call(Call(flow="add", input=1))
        assert answer.code is Code.DRAINING
        assert answer.code.has_not_begun
        gates["drain"].set()
        assert await draining == 0
        assert await under_way == Answer(Code.OK, "drain")

    async def test_a_key_under_way_is_told_to_wait(self, serving: Serving) -> None:
        way = await serving()
        call = Call(flow="wait", input="key", idempotency_key="slow")
        first = asyncio.ensure_future(way.call(call))
        await began("key")
        answer = await way.call(call)
        assert answer.code is Code.KEY_IN_USE
        assert answer.retry_after is not None
        gates["key"].set()
        assert (await first).value == (await way.call(call)).value == "key"
        assert ran["key"] == 1
