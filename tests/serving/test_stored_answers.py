"""Idempotency keys when the store or the result is not as it should be."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from typing import Any

import pytest

from holon_actors import Engine, flow
from holon_actors.serving import (
    Answer,
    Call,
    Catalog,
    Code,
    FlowServer,
    MemoryStore,
    Record,
    StoreUnavailable,
)

pytestmark = pytest.mark.system

ran: list[str] = []


@flow
async def odd(name: str) -> object:
    ran.append(name)
    return object()


@flow
async def fail(name: str) -> None:
    ran.append(name)
    raise LookupError(name)


@flow
async def echo(name: str) -> str:
    ran.append(name)
    return name


class Unreliable(MemoryStore):
    """Fails at the methods that the test names."""

    broken: frozenset[str] = frozenset()

    async def begin(self, key: str, fingerprint: str, hold: float, *, again: bool) -> Record | None:
        self._check("begin")
        return await super().begin(key, fingerprint, hold, again=again)

    async def finish(self, key: str, answer: bytes, keep: float) -> None:
        self._check("finish")
        await super().finish(key, answer, keep)

    def _check(self, name: str) -> None:
        if name in self.broken:
            raise ConnectionError(f"the store is gone: {name}")


@pytest.fixture
async def server() -> AsyncIterator[FlowServer]:
    ran.clear()
    clock = asyncio.get_running_loop().time
    async with Engine() as engine:
        yield FlowServer(
            Catalog([odd, fail, echo]),
            engine,
            clock=clock,
            rng=random.Random(1),
            store=Unreliable(clock),
        )


async def twice(server: FlowServer, name: str) -> tuple[Answer, Answer]:
    call = Call(flow=name, input=name, idempotency_key=name)
    return await server.answer(call), await server.answer(call)


async def test_a_result_that_cannot_be_stored_is_an_error_and_runs_once(server: FlowServer) -> None:
    for answer in await twice(server, "odd"):
        assert answer.code is Code.FAILED
        assert "builtins.object" in str(answer.error)
    assert ran == ["odd"]


async def test_an_error_keeps_its_type_for_the_next_with_the_key(server: FlowServer) -> None:
    for answer in await twice(server, "fail"):
        assert type(answer.error) is LookupError
    assert ran == ["fail"]


async def test_a_caller_waits_no_longer_for_a_store_than_it_wants_to(
    server: FlowServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def never(*_: Any, **__: Any) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(Unreliable, "begin", never)
    call = Call(flow="echo", input="echo", idempotency_key="echo", timeout=0.01)
    answer = await server.answer(call)
    assert answer.code is Code.OVERLOADED
    assert isinstance(answer.error, StoreUnavailable)
    assert not ran


@pytest.mark.parametrize(
    ("broken", "codes", "runs"),
    [("begin", (Code.OVERLOADED, Code.OVERLOADED), 0), ("finish", (Code.OK, Code.KEY_IN_USE), 1)],
)
async def test_a_store_that_fails_is_an_answer_and_runs_nothing_twice(
    server: FlowServer, monkeypatch: pytest.MonkeyPatch, broken: str, codes: Any, runs: int
) -> None:
    monkeypatch.setattr(Unreliable, "broken", frozenset([broken]))
    assert tuple(answer.code for answer in await twice(server, "echo")) == codes
    assert len(ran) == runs
