"""The input and the result of an execution are freed without the garbage collector."""

from __future__ import annotations

import asyncio
import gc
import weakref
from typing import Any

import pytest

from holon_actors import Engine, flow
from tests.support.waiting import until


class Value:
    pass


@flow
def plain(value: Any) -> Any:
    return value


@flow
async def waiting(value: Any) -> Any:
    await asyncio.sleep(0)
    return value


@pytest.mark.parametrize("echo", [plain, waiting], ids=["sync", "async"])
async def test_a_finished_execution_keeps_no_value_alive(echo: Any) -> None:
    async with Engine() as engine:
        gc.disable()
        try:
            value = weakref.ref(await engine.execute(echo, Value()))
            await engine.execute(echo, Value())
            await until(lambda: value() is None)
        finally:
            gc.enable()


async def test_a_flow_does_not_keep_a_closed_engine_alive() -> None:
    async with Engine() as other:
        await other.execute(plain, 1)
        async with Engine() as engine:
            await engine.execute(plain, 1, timeout=60)
        resolver = engine._isolations
        assert {key[0] for key in plain._cache} == {other._isolations}
        assert resolver.placement_of(plain, None).isolation == "thread"
        assert {key[0] for key in plain._cache} == {other._isolations}
