"""A replay reads large results in pages, as the code needs them."""

from __future__ import annotations

import asyncio
from contextvars import Context

import pytest

from holon_actors import flow, flows
from holon_actors.durable import JobPaused
from holon_actors.durable.client import JobStore
from holon_actors.durable.host import journal
from holon_actors.durable.host.checking import check_job
from holon_actors.persistence.rows import keys
from holon_actors.storage.store import ABSENT, Write
from tests.durable.kit import durable, simulated

SIZE = 10_000
FILES = 20


@pytest.fixture
def in_memory(monkeypatch):
    """Make pages small, and return the number of results in memory after each read."""
    counts = []
    records = set()
    read = journal.LargeResults._read

    async def counting(self, page):
        await read(self, page)
        records.update(page)
        counts.append(sum(bool(record.data) for record in records))

    monkeypatch.setattr(journal, "_PAGE_BYTES", 4.5 * SIZE)
    monkeypatch.setattr(journal.LargeResults, "_read", counting)
    return counts


async def waiting_job(world, source="step"):
    """Return a flow, and its job that has received all files and has left memory."""
    download = world.step("download", lambda number: bytes([number]) * SIZE)
    event = flows.wait_for_event("file", bytes)
    fetch = {"step": download, "child": flows.child(download), "event": event}[source]

    @durable
    async def job():
        firsts = [(await fetch(number))[0] for number in range(FILES)]
        await flows.wait_for_event("go")
        return firsts

    await world.start(job)
    submitted = await world.client.submit(job)
    for number in range(FILES if source == "event" else 0):
        await world.client.send_event(submitted.id, "file", bytes([number]) * SIZE)
    await asyncio.sleep(120)
    return job, submitted


@pytest.mark.parametrize("source", ["step", "child", "event"])
@simulated
async def test_a_replay_has_one_page_of_results_in_memory(world, in_memory, source):
    _, submitted = await waiting_job(world, source)
    await world.client.send_event(submitted.id, "go")
    assert await submitted == list(range(FILES))
    assert in_memory == [4] * 5


@simulated
async def test_a_check_has_one_page_of_results_in_memory(world, in_memory):
    job, submitted = await waiting_job(world)
    jobs = JobStore(world.sim.store(), retention_s=0.0)
    head = (await jobs.find(submitted.id)).head
    assert await check_job(jobs.connection, None, job, head, Context()) is None
    assert in_memory == [4] * 5


@simulated
async def test_a_job_whose_result_is_missing_pauses(world):
    _, submitted = await waiting_job(world)
    prefix = keys.results(submitted.id)
    world.sim.store().table.commit(
        [Write(b"none", ABSENT, 1, None, (), (), [(prefix, keys.after(prefix))])]
    )
    await world.client.send_event(submitted.id, "go")
    with pytest.raises(JobPaused, match="'download' cannot be read"):
        await submitted


@simulated
async def test_a_cancelled_job_fails_with_the_large_error_of_a_child_after_a_replay(world):
    undo = world.step("undo")

    @flow(durable=True)
    async def child():
        try:
            await flows.sleep("1h")
        finally:
            raise ValueError("x" * SIZE)

    @durable
    async def job():
        try:
            await flows.child(child)()
        finally:
            await undo()
            await flows.shield(flows.sleep("5min"))()

    await world.start(job)
    submitted = await world.client.submit(job)
    await asyncio.sleep(1)
    await world.client.cancel(submitted.id)
    with pytest.raises(ValueError, match="xxx"):
        await submitted
