"""`holon consume` on a real Redis, as users start it."""

from __future__ import annotations

import asyncio
import json
import signal
from pathlib import Path

from redis.asyncio import Redis

from tests.mesh.processes import started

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


async def wait_for_entry(client: Redis, stream: str) -> None:
    async with asyncio.timeout(30):
        while not await client.exists(stream):  # noqa: ASYNC110  # the server decides
            await asyncio.sleep(0.02)
