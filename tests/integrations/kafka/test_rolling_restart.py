"""A rolling restart of full size, on a real Kafka."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest
from aiokafka import AIOKafkaProducer

from tests.integrations.kafka.conftest import Topics, running
from tests.integrations.rolling_restart import only_in_soak, restart_all

pytestmark = pytest.mark.full


@only_in_soak
@pytest.mark.timeout(900)
@pytest.mark.parametrize("guarantee", ["at-least-once", "exactly-once"])
async def test_a_rolling_restart_under_slow_flows_runs_each_record_once_and_cancels_none(
    topics: Topics, tmp_path: Path, guarantee: str
) -> None:
    name, output, dead = await topics.new(12), await topics.new(1), await topics.new(1)
    options = [f"--kafka={topics.bootstrap}", f"--topic={name}", f"--group={name}"]
    options += [f"--output={output}", f"--dlq={dead}"]
    options += ["--exactly-once"] if guarantee == "exactly-once" else []
    async with running(AIOKafkaProducer(bootstrap_servers=topics.bootstrap)) as producer:
        count = await restart_all(tmp_path, options, partial(producer.send_and_wait, name))
    assert sorted(int(record.value) for record in await topics.read(output)) == list(range(count))
    assert await topics.read(dead) == []
    assert await topics.committed(name, name) == count
