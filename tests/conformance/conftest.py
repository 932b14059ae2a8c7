"""The comparison with a plain engine, and the brokers of the consumers."""

from __future__ import annotations

import asyncio
from pathlib import Path
from uuid import uuid4

import pytest

from tests.conformance.catalog import CALLS, NEW_FILE
from tests.conformance.differences import CANNOT, expected
from tests.conformance.endings import Ending
from tests.conformance.ways import Run, engine
from tests.integrations.kafka.conftest import bootstrap, broker  # noqa: F401
from tests.integrations.redis.conftest import redis_url  # noqa: F401


async def make_call(run: Run, name: str, directory: Path) -> Ending:
    call = CALLS[name]
    value = str(directory / uuid4().hex) if call.input is NEW_FILE else call.input
    return await run(call.flow, value)


@pytest.fixture(scope="session")
def on_engine(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Ending]:
    directory = tmp_path_factory.mktemp("engine")

    async def endings() -> dict[str, Ending]:
        async with engine() as run:
            return {name: await make_call(run, name, directory) for name in CALLS}

    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        return runner.run(endings())


@pytest.fixture
def mismatches(request: pytest.FixtureRequest, way, on_engine, tmp_path):
    """A function that makes all calls in the test's `way`, and describes those that end wrongly."""
    started = way.start(*map(request.getfixturevalue, way.fixtures))

    async def find() -> str:
        wrong = []
        async with started as run:
            for name, ending in on_engine.items():
                wanted, _ = expected(way.kind, name, ending)
                if wanted is CANNOT:
                    continue
                if (found := await make_call(run, name, tmp_path)) != wanted:
                    wrong.append(f"{name}:\n  found  {found}\n  wanted {wanted}")
        return "\n".join(wrong)

    return find
