"""Dead letters in a real Kafka."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any
from uuid import uuid4

import pytest
from click.testing import CliRunner

from holon_actors import flow
from holon_actors.cli.main import cli
from holon_actors.integrations.kafka import KafkaRunner
from tests.integrations.dead_letters import dlq, listed
from tests.integrations.kafka.conftest import Topics
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(300)  # the first test waits for the broker


async def test_letters_are_listed_given_back_to_their_group_alone_and_dropped(
    topics: Topics,
) -> None:
    name = f"sold-{uuid4().hex[:6]}"
    await topics.make(name, f"{name}.dead", partitions=1)
    await topics.fill(name, b"0", b"1", b"2")
    ran, mended = Counter[Any](), {"b"}

    def runner(group: str) -> KafkaRunner:
        @flow
        def check(x: int) -> None:
            ran[group, x] += 1
            if group not in mended:
                raise ValueError(f"{x} in {group}")

        place = {"bootstrap": topics.bootstrap, "topic": name, "group": f"{name}-{group}"}
        # One at a time, so that the letters have the order of their records.
        return KafkaRunner(flow=check, dlq=f"{name}.dead", max_attempts=1, concurrency=1, **place)

    kafka = ["--kafka", topics.bootstrap, "--topic", name]
    place = [*kafka, "--group", f"{name}-a", "--dlq", f"{name}.dead"]
    async with runner("a") as first, runner("b") as second:
        await until(lambda: first.counts["dead"] == 3 and second.counts["done"] == 3)
        letters = await asyncio.to_thread(dlq, "list", place)
        assert [letter["value"] for letter in letters] == ["0", "1", "2"]
        assert [letter["key"] for letter in letters] == ["k0", "k1", "k2"]
        assert letters[1]["error"] == "ValueError: 1 in a"
        mended.add("a")
        await asyncio.to_thread(dlq, "replay", place, letters[1]["id"])
        await until(lambda: first.counts["done"] == 1)
        marks = [("0", False), ("1", True), ("2", False)]
        assert await asyncio.to_thread(listed, place) == marks
    assert ran == {("a", 0): 1, ("a", 1): 2, ("a", 2): 1, ("b", 0): 1, ("b", 1): 1, ("b", 2): 1}
    refused = await asyncio.to_thread(
        CliRunner().invoke, cli, ["dlq", "drop", letters[2]["id"], *place]
    )
    assert refused.exit_code == 1
    assert "Kafka deletes from the oldest letter on" in refused.output
    await asyncio.to_thread(dlq, "drop", place, "--limit", "2")
    assert await asyncio.to_thread(listed, place) == [("2", False)]
