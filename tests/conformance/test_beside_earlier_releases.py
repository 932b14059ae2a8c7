"""Calls between this version and the previous release, and jobs without input from 0.3.0."""

from __future__ import annotations

import asyncio
import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from holon_actors import Args, DurableEngine
from tests.conformance import either_version
from tests.conformance.either_version import FLOWS, PLAIN, area, echo, nightly, purge, required
from tests.support.last_release import Release

pytestmark = pytest.mark.system

PROGRAM = either_version.__name__
RESULTS = [result for *_, result in PLAIN]
WITH_ARGS = [
    (purge, Args(), "(30, False)"),
    (purge, Args(7), "(7, False)"),
    (purge, Args(force=True), "(30, True)"),
    (purge, Args(7, force=True), "(7, True)"),
    (area, Args(3, height=4), "(3, 4)"),
    (echo, Args([1, 2]), "([1, 2], None)"),
    (echo, Args({"other": 1}), "({'other': 1}, None)"),
    (echo, Args(1, other=2), "(1, 2)"),
    (echo, Args(other=2), "(None, 2)"),
]


@contextmanager
def serving(release: Release, store: str) -> Iterator[list[str]]:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    command = release.command(PROGRAM, "serve", store)
    with subprocess.Popen(command, env=release.environment, text=True, **pipes) as process:
        yield json.loads(process.stdout.readline())


@pytest.fixture
def store(tmp_path) -> str:
    return str(tmp_path / "jobs.db")


@pytest.fixture(scope="module")
def old_servers(previous_release, tmp_path_factory) -> Iterator[list[str]]:
    with serving(previous_release, str(tmp_path_factory.mktemp("old") / "jobs.db")) as addresses:
        yield addresses


async def test_old_servers_run_the_plain_calls_of_new_clients(old_servers):
    found = await either_version.plain_results(*old_servers)
    assert list(found.values()) == [RESULTS] * 4


async def test_new_servers_run_the_plain_calls_of_old_clients(previous_release, store):
    async with either_version.servers(store) as addresses:
        printed = await asyncio.to_thread(previous_release.run, PROGRAM, "call", *addresses)
    assert list(json.loads(printed).values()) == [RESULTS] * 4


@pytest.mark.parametrize("way", ["router", "coordinator", "coordinator by name"])
async def test_an_old_node_passes_args_exactly(old_servers, way):
    async with either_version.clients(*old_servers) as ways:
        for f, given, result in WITH_ARGS:
            assert await ways[way](f, given) == result
        assert await ways[way](area, 3) == "(3, 1)"


async def test_an_old_engine_reads_a_dataclass_with_stored_attributes(old_servers):
    async with either_version.clients(*old_servers) as ways:
        assert await ways["job"](either_version.size_of, either_version.Scaled(2, factor=3)) == 2


@pytest.mark.full
async def test_repeating_an_old_submit_without_input_returns_its_job(release_0_3_0, store):
    await asyncio.to_thread(release_0_3_0.run, PROGRAM, "submit", store)
    async with DurableEngine(store, flows=FLOWS) as engine:
        for f, result in {purge: "(None, False)", echo: "(None, None)", required: "None"}.items():
            for target, how in ((f, "by flow"), (f.meta.name, "by name")):
                assert await (await engine.submit(target, id=f"{f.meta.name} {how}")) == result
        assert await engine.count() == 6


@pytest.mark.full
async def test_an_old_job_that_has_submitted_without_input_replays(release_0_3_0, store):
    await asyncio.to_thread(release_0_3_0.run, PROGRAM, "nightly", store)
    async with DurableEngine(store, flows=[nightly, purge]) as engine:
        await engine.send_event("nightly", "go")
        submitted = await engine.job("nightly")
        assert await engine.job(submitted) == "(None, False)"
        assert await engine.count() == 2
