"""An engine in a process that was forked from its own."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from typing import Any

import pytest

from holon_actors import flow
from holon_actors.runtime import Engine
from tests.support.forks import in_fork

pytestmark = pytest.mark.system


@flow
def add(x: int, y: int) -> int:
    return x + y


USES: dict[str, Callable[[Engine], Any]] = {
    "execute": lambda engine: asyncio.run(engine.execute(add, (1, 2), timeout=1.0)),
    "submit": lambda engine: engine.submit(add, (1, 2)),
    "submit_threadsafe": lambda engine: engine.submit_threadsafe(add, (1, 2)).result(1.0),
    "shutdown": lambda engine: asyncio.run(engine.shutdown(1.0)),
    "with": lambda engine: asyncio.run(engine.__aexit__(None, None, None)),
}


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
async def test_every_call_in_a_forked_process_fails_at_once_and_names_the_fork() -> None:
    async with Engine(name="web") as engine:
        for verb, use in USES.items():
            text = in_fork(lambda use=use: use(engine))  # type: ignore[misc]
            assert f"SystemNotRunning: web was created in process {os.getpid()}" in text, verb
        error = KeyError()
        assert in_fork(lambda: asyncio.run(engine.__aexit__(KeyError, error, None))) == "None"
        assert await engine.execute(add, (1, 2)) == 3
