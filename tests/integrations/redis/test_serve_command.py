"""`holon serve` with its idempotency keys in a real Redis."""

from __future__ import annotations

from pathlib import Path
from uuid import uuid4

from holon_actors.integrations.http import HttpClient
from tests.distributed.processes import Started

FLOW = """
import os
from holon_actors import flow

@flow
def process() -> int:
    return os.getpid()
"""


async def test_the_answer_of_a_key_survives_its_server(redis_url: str, tmp_path: Path) -> None:
    file = tmp_path / "who.py"
    file.write_text(FLOW)
    key, answers = uuid4().hex, {}
    for _ in range(2):
        server = Started("serve", str(file), "--http=0", f"--idempotency-store={redis_url}")
        try:
            async with HttpClient(server.said["http"]) as client:
                answers[server.process.pid] = await client.call("/process", idempotency_key=key)
        finally:
            assert server.end()[0] == 0
    first, second = answers
    assert answers == {first: first, second: first}
