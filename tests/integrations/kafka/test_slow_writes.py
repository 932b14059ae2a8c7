"""A runner whose results cross a slow link keeps up with them, and a stop writes them all."""

from __future__ import annotations

import asyncio
import json
import logging
from typing import Any

import pytest

from holon_actors.integrations.kafka import KafkaRunner
from tests.actors.kit import virtual
from tests.integrations.kafka.fake_kafka import DistantKafka

BYTES_PER_S = 200_000  # what aiokafka's default batches carry to a broker that is 50 ms away
DRAIN_S = 35  # the default
both_guarantees = pytest.mark.parametrize("guarantee", ["at-least-once", "exactly-once"])


class Documents:
    """A flow that makes a document for each number, and takes `delays_s[number]` for some."""

    def __init__(self, size: int = 10_000, delays_s: dict[int, float] | None = None) -> None:
        self._size = size
        self._delays_s = delays_s or {}
        self.finished: list[int] = []

    async def make(self, number: int) -> str:
        if number in self._delays_s:
            await asyncio.sleep(self._delays_s[number])
        self.finished.append(number)
        return str(number).ljust(self._size)


def fill_broker(monkeypatch: pytest.MonkeyPatch, count: int) -> DistantKafka:
    kafka = DistantKafka(monkeypatch, BYTES_PER_S)
    kafka.records = [b"%d" % number for number in range(count)]
    return kafka


def make_runner(flow: Any, guarantee: Any, **options: Any) -> KafkaRunner:
    place = {"bootstrap": "127.0.0.1:1", "topic": "in", "group": "group", "output": "out"}
    return KafkaRunner(flow=flow, guarantee=guarantee, **place, **options)


def list_written(kafka: DistantKafka) -> list[int]:
    return [int(json.loads(value or b"")) for value in kafka.sent]


def list_warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.message for record in caplog.records if record.levelno >= logging.WARNING]


def now() -> float:
    return asyncio.get_running_loop().time()


@both_guarantees
@pytest.mark.parametrize(
    ("size", "bytes_per_s"),
    [
        (10_000, BYTES_PER_S),
        (100_000, 50_000),
        pytest.param(10_000, 50_000, marks=pytest.mark.full),
        pytest.param(300, 50_000, marks=pytest.mark.full),
    ],
)
@virtual
async def test_a_stop_in_a_backlog_writes_and_commits_all_that_has_run(
    monkeypatch, caplog, guarantee, size, bytes_per_s
):
    kafka = fill_broker(monkeypatch, 2_000)
    kafka.bytes_per_s = bytes_per_s
    documents = Documents(size)
    async with make_runner(documents.make, guarantee) as runner:
        await asyncio.sleep(5)
        assert await runner.drain() == 0
    assert sorted(list_written(kafka)) == documents.finished == list(range(kafka.offset.offset))
    assert documents.finished
    assert list_warnings(caplog) == []


@both_guarantees
@pytest.mark.full
@virtual
async def test_writes_use_most_of_the_link(monkeypatch, guarantee):
    kafka = fill_broker(monkeypatch, 2_000)
    kafka.bytes_per_s = 1_000_000
    async with make_runner(Documents().make, guarantee):
        await asyncio.sleep(15)
        assert len(kafka.sent) > 1_200  # The link carries 1,500 in that time.


@both_guarantees
@virtual
async def test_a_write_that_makes_progress_has_no_time_limit(monkeypatch, caplog, guarantee):
    async def pages(book: int) -> list[str]:
        return [str(page).ljust(100_000) for page in range(180)]

    kafka = fill_broker(monkeypatch, 1)
    async with make_runner(pages, guarantee, split=True):
        await asyncio.sleep(100)
    assert list_written(kafka) == list(range(180))
    assert list_warnings(caplog) == []


@both_guarantees
@pytest.mark.matrix
@pytest.mark.parametrize(
    ("size", "delays_s", "options"),
    [
        (20_000, {number: number % 5 / 100 for number in range(200)}, {}),
        (1, {}, {}),
        (20_000, {}, {}),
        (500_000, {}, {}),
        (20_000, {30: 5, 90: 5}, {}),
        (20_000, {}, {"concurrency": 1}),
        (20_000, {}, {"concurrency": 100}),
        (20_000, {30: 5}, {"buffer_size": "1MiB"}),
        (20_000, {}, {"client": {"max_poll_records": 7}}),
        (20_000, {}, {"dlq": "out"}),
    ],
)
@virtual
async def test_each_key_keeps_its_order_while_flows_wait_for_writes(
    monkeypatch, guarantee, size, delays_s, options
):
    key_count = 7
    kafka = fill_broker(monkeypatch, 200)
    kafka.keys = [b"%d" % number for number in range(key_count)]
    kafka.bytes_per_s = max(BYTES_PER_S, 20 * size)
    async with make_runner(Documents(size, delays_s).make, guarantee, **options):
        await asyncio.sleep(25)
    written = list_written(kafka)
    for key in range(key_count):
        of_key = [number for number in written if number % key_count == key]
        assert of_key == list(range(key, 200, key_count))
    assert kafka.offset.offset == 200


@virtual
async def test_results_behind_a_slow_record_are_committed_in_short_transactions(monkeypatch):
    kafka = fill_broker(monkeypatch, 1_800)
    documents = Documents(delays_s={30: 10})
    async with make_runner(documents.make, "exactly-once"):
        await asyncio.sleep(9)
        assert len(documents.finished) == 1_799  # The slow record holds up no other flow.
        await asyncio.sleep(120)
    assert list_written(kafka) == list(range(1_800))
    assert len(documents.finished) == 1_800
    assert kafka.transaction_count > 30
    assert kafka.abort_count == 0


@virtual
async def test_the_next_owner_writes_what_a_stop_has_left_behind_a_slow_record(monkeypatch):
    kafka = fill_broker(monkeypatch, 400)
    async with make_runner(Documents(delays_s={30: 25}).make, "exactly-once") as runner:
        await asyncio.sleep(5)
        abandoned_count = await runner.drain(1)
    written_first = list_written(kafka)
    assert max(written_first) > 30
    assert abandoned_count >= 400 - len(written_first) > 1
    documents = Documents()
    async with make_runner(documents.make, "exactly-once"):
        await asyncio.sleep(40)
    assert sorted(list_written(kafka)) == sorted(written_first + documents.finished)
    assert sorted(list_written(kafka)) == list(range(400))


@both_guarantees
@virtual
async def test_an_idle_runner_stops_at_once_even_without_its_broker(monkeypatch, caplog, guarantee):
    kafka = fill_broker(monkeypatch, 3)
    async with make_runner(Documents().make, guarantee):
        await asyncio.sleep(5)
        kafka.is_up.clear()
        stopped_at = now()
    assert now() - stopped_at < 1
    assert list_warnings(caplog) == []


@both_guarantees
@virtual
async def test_a_stop_without_a_broker_ends_at_its_deadline_and_warns_once(
    monkeypatch, caplog, guarantee
):
    kafka = fill_broker(monkeypatch, 3)
    documents = Documents(delays_s=dict.fromkeys(range(3), 2))
    async with make_runner(documents.make, guarantee) as runner:
        await asyncio.sleep(1)
        kafka.is_up.clear()
        stopped_at = now()
        assert await runner.drain() == 3
        assert now() - stopped_at <= DRAIN_S + 5
    (warning,) = [text for text in list_warnings(caplog) if "drain" in text]
    assert "may run again: 3 finished but not written" in warning


@both_guarantees
@virtual
async def test_one_warning_counts_the_flows_that_the_deadline_has_cancelled(
    monkeypatch, caplog, guarantee
):
    kafka = fill_broker(monkeypatch, 3)
    documents = Documents(delays_s={0: 20, 1: 2, 2: 20})
    async with make_runner(documents.make, guarantee) as runner:
        await asyncio.sleep(1)
        assert await runner.drain(3) == 2
    assert list_written(kafka) == [1]
    (warning,) = list_warnings(caplog)
    assert warning == "topic in: the drain has left messages that may run again: 2 still running"


@virtual
async def test_the_warning_counts_written_records_whose_offsets_were_not_committed(
    monkeypatch, caplog
):
    kafka = fill_broker(monkeypatch, 3)
    async with make_runner(Documents().make, "at-least-once") as runner:
        await asyncio.sleep(0.5)
        kafka.is_up.clear()
        assert await runner.drain() == 0
    (warning,) = list_warnings(caplog)
    assert "may run again: 3 finished but not acknowledged" in warning
