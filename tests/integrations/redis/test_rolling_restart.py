"""A rolling restart of full size, on a real Redis."""

from __future__ import annotations

from pathlib import Path

import pytest
from redis.asyncio import Redis

from tests.integrations.rolling_restart import only_in_soak, restart_all

pytestmark = pytest.mark.full


@only_in_soak
@pytest.mark.timeout(900)
async def test_a_rolling_restart_under_slow_flows_runs_each_entry_once_and_cancels_none(
    client: Redis, redis_url: str, tmp_path: Path
) -> None:
    options = [f"--redis={redis_url}", "--stream=slow", "--group=g"]
    options += ["--output=slow.out", "--dlq=slow.dead"]
    count = await restart_all(tmp_path, options, lambda data: client.xadd("slow", {"data": data}))
    results = [int(fields[b"data"]) for _, fields in await client.xrange("slow.out")]
    assert sorted(results) == list(range(count))
    assert await client.xrange("slow.dead") == []
    assert (await client.xpending("slow", "g"))["pending"] == 0
