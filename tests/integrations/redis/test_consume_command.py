"""`holon consume` on a real Redis, as users start it."""

from __future__ import annotations

import asyncio
import json
import signal
from pathlib import Path

import pytest
from redis.asyncio import Redis

from tests.mesh.processes import started
from tests.runtime.sample_stages import pids_in

FLOW = """
from holon_actors import flow

@flow
def note(text: str) -> None:
    if not text:
        raise ValueError("nothing to note")
"""


async def test_a_command_works_off_a_stream_and_ends_after_a_drain(
    client: Redis, redis_url: str, tmp_path: Path
) -> None:
    file = tmp_path / "notes.py"
    file.write_text(FLOW)
    options = [f"--redis={redis_url}", "--stream=notes", "--group=g", "--dlq=notes.dead"]
    process = await started("consume", str(file), *options, "--max-attempts=1", "--json")
    try:
        assert process.stdout is not None
        said = json.loads(await process.stdout.readline())
        assert said == {"flow": "note", "source": "notes", "group": "g"}
        await client.xadd("notes", {"data": '"hello"'})
        await client.xadd("notes", {"data": '""'})
        await wait_for_entry(client, "notes.dead")
        ((_, fields),) = await client.xrange("notes.dead")
        assert fields[b"error"] == b"ValueError: nothing to note"
    finally:
        process.send_signal(signal.SIGTERM)
        await process.communicate()
    assert process.returncode == 0
    assert (await client.xpending("notes", "g"))["pending"] == 0


BATCHED = """
from holon_actors import flow, needs
from tests.runtime.sample_stages import journaled

model = journaled({journal!r})

@flow(isolation="process", max_concurrency=1)
def _embed(texts: list[str], *, model: int = needs(model)) -> list[list[int]]:
    return [[model, len(texts)]] * len(texts)

embed = flow(_embed.batch(4, 3600.0), name="embed")
"""


@pytest.mark.full
async def test_records_reach_a_model_in_its_process_in_full_batches(
    client: Redis, redis_url: str, tmp_path: Path
) -> None:
    file, journal = tmp_path / "embedding.py", tmp_path / "journal"
    file.write_text(BATCHED.format(journal=str(journal)))
    options = [f"--redis={redis_url}", "--stream=texts", "--group=g", "--output=vectors"]
    process = await started("consume", str(file), *options, "--json")
    try:
        assert await process.stdout.readline()
        (pid,) = pids_in(journal, "open")
        for _ in range(4):
            await client.xadd("texts", {"data": '"hello"'})
        await wait_for_entry(client, "vectors")
    finally:
        process.send_signal(signal.SIGTERM)
        await process.communicate()
    written = [json.loads(fields[b"data"]) for _, fields in await client.xrange("vectors")]
    assert written == [[pid, 4]] * 4
    assert (process.returncode, pids_in(journal, "close")) == (0, [pid])


async def wait_for_entry(client: Redis, stream: str) -> None:
    async with asyncio.timeout(30):
        while not await client.exists(stream):  # noqa: ASYNC110  # the server decides
            await asyncio.sleep(0.02)
