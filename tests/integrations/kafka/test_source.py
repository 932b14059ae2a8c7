"""What a member does when a broker that the tests play fails at a bad moment."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import ClassVar

import pytest
from aiokafka.errors import CommitFailedError, KafkaConnectionError
from aiokafka.structs import OffsetAndMetadata

from holon_actors import flow
from holon_actors.integrations.kafka import KafkaRunner, clients
from holon_actors.integrations.kafka import source as sources
from holon_actors.integrations.kafka.transactions import PartitionTransactions
from tests.actors.kit import virtual
from tests.integrations.kafka.fake_kafka import PART, Kafka
from tests.support.waiting import until

pytestmark = pytest.mark.full


@pytest.fixture
def kafka(monkeypatch: pytest.MonkeyPatch) -> Kafka:
    found = Kafka()
    monkeypatch.setattr(sources, "Clients", lambda *_: found)
    monkeypatch.setattr(sources, "COMMIT_S", 0.01)
    return found


ran: list[int] = []


@flow
def note(x: int) -> int:
    ran.append(x)
    return x


@pytest.fixture
def runner() -> Callable[..., KafkaRunner]:
    ran.clear()
    place = {"bootstrap": "127.0.0.1:1", "topic": "in", "group": "group", "flow": note}
    return lambda **options: KafkaRunner(**{**place, **options})


Runner = Callable[..., KafkaRunner]


async def test_the_first_records_run_though_their_attempts_could_not_be_committed_at_once(
    kafka: Kafka, runner: Runner
) -> None:
    kafka.records = [b"1", b"2", b"3"]
    kafka.failures["commit"] = KafkaConnectionError("away")
    async with runner():
        await until(lambda: len(ran) == 3)
        await until(lambda: kafka.offset.offset == 3)
    assert sorted(ran) == [1, 2, 3]


@pytest.mark.parametrize("guarantee", ["at-least-once", "exactly-once"])
async def test_a_partition_whose_offset_could_not_be_read_is_opened_later(
    kafka: Kafka, runner: Runner, guarantee: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sources, "PartitionTransactions", Transactions)
    kafka.records = [b"1"]
    kafka.failures["offsets"] = KafkaConnectionError("away")
    async with runner(guarantee=guarantee, output="out"):
        await until(lambda: ran)


async def test_a_partition_that_goes_to_another_member_begins_nothing_more(
    kafka: Kafka, runner: Runner
) -> None:
    async with runner() as found:
        kafka.gates["commit"] = asyncio.Event()
        kafka.records = [b"1"]
        await until(lambda: "commit" in kafka.at)  # with the attempt, before the record runs
        leaving = asyncio.ensure_future(kafka.assign())
        await asyncio.sleep(0)
        kafka.gates.pop("commit").set()
        await leaving
        polled = found.last_progress
        await until(lambda: found.last_progress != polled)
    assert ran == []


async def test_a_rebalance_while_the_lag_is_measured_ends_no_session(
    kafka: Kafka, runner: Runner, caplog: pytest.LogCaptureFixture
) -> None:
    kafka.gates["ends"] = asyncio.Event()
    async with runner() as found:
        await until(lambda: "ends" in kafka.at)
        await kafka.assign()
        kafka.gates.pop("ends").set()
        polled = found.last_progress
        await until(lambda: found.last_progress != polled)
    assert "IllegalStateError" not in caplog.text


class Transactions(PartitionTransactions):
    """Commits that can be held up, and are done all the same if nobody waits any more."""

    written: ClassVar[list[list[int]]] = []
    gate: asyncio.Event | None = None
    failure: Exception | None = None  # of the next commit
    kafka: Kafka | None = None  # gets the offsets

    async def start(self) -> None:
        pass

    async def stop(self) -> None:
        pass

    async def commit(self, offset: int, metadata: str) -> None:
        due = sorted(each for each in self._buffered if each < offset)
        if due and Transactions.failure is not None:
            failure, Transactions.failure = Transactions.failure, None
            raise failure
        self.written.append(due)
        if self.kafka is not None:
            self.kafka.offset = OffsetAndMetadata(offset, metadata)
        if self.gate is not None:
            await self.gate.wait()
        for each in due:
            del self._buffered[each]


async def test_after_a_transaction_that_failed_its_results_are_written_once_and_no_flow_runs_again(
    kafka: Kafka, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sources, "PartitionTransactions", Transactions)
    monkeypatch.setattr(Transactions, "written", [])
    monkeypatch.setattr(Transactions, "kafka", kafka)
    monkeypatch.setattr(Transactions, "failure", KafkaConnectionError("away"))
    kafka.records = [b"1", b"2"]
    kafka.offset = OffsetAndMetadata(0, "")
    async with runner(guarantee="exactly-once", output="out"):
        await until(lambda: sum(map(len, Transactions.written)) == 2)
    assert sorted(offset for due in Transactions.written for offset in due) == [0, 1]
    assert Counter(ran) == {1: 1, 2: 1}


async def test_results_under_way_when_a_drain_begins_are_written_once(
    kafka: Kafka, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sources, "PartitionTransactions", Transactions)
    monkeypatch.setattr(Transactions, "written", [])
    kafka.records = [b"1"]
    async with runner(guarantee="exactly-once", output="out") as found:
        gate = asyncio.Event()
        await until(lambda: ran)
        monkeypatch.setattr(Transactions, "gate", gate)
        await until(lambda: [0] in Transactions.written)
        draining = asyncio.ensure_future(found.drain())
        await asyncio.sleep(0)
        gate.set()
        await draining
    assert [due for due in Transactions.written if due] == [[0]]


async def test_an_attempt_that_a_drain_did_not_let_end_counts_nowhere(
    kafka: Kafka, runner: Runner
) -> None:
    @flow
    async def hang(x: int) -> None:
        ran.append(x)
        await asyncio.Event().wait()

    kafka.records = [b"1", b"2"]
    kafka.offset = OffsetAndMetadata(0, "")
    async with runner(flow=hang) as found:
        await until(lambda: len(ran) == 2)
        assert kafka.offset.metadata == "0:1,1:1,"
        assert await found.drain(0.01) == 2
    assert kafka.offset == OffsetAndMetadata(0, "")


async def test_a_broker_that_still_loads_the_offsets_does_not_make_a_partition_begin_anew(
    kafka: Kafka, runner: Runner
) -> None:
    kafka.records = [b"1", b"2", b"3"]
    kafka.offset, kafka.is_loading = OffsetAndMetadata(2, ""), True
    async with runner():
        await until(lambda: 3 in ran)
    assert ran == [3]


async def test_a_flow_that_may_run_once_only_does_not_begin_if_the_group_refuses_its_attempt(
    kafka: Kafka, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    refused: list[object] = []

    async def refuse(offsets: object) -> None:
        refused.append(offsets)
        raise CommitFailedError("the partition is another member's")

    @flow(idempotent=False)
    def pay(x: int) -> None:
        ran.append(x)

    monkeypatch.setattr(kafka, "commit", refuse)
    kafka.records = [b"1"]
    async with runner(flow=pay):
        await until(lambda: len(refused) > 3)
    assert ran == []


async def test_records_whose_commit_was_rejected_do_not_run_again_if_the_partition_comes_back(
    kafka: Kafka, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(_: object) -> None:
        raise CommitFailedError("the member was dropped in an outage")

    @flow(idempotent=False)
    def pay(x: int) -> None:
        ran.append(x)
        meanwhile.setattr(kafka, "commit", refuse)

    kafka.records = [b"1"]
    async with runner(flow=pay, dlq="out") as found:
        with monkeypatch.context() as meanwhile:
            await until(lambda: found.counts["done"])
            await kafka.assign(PART)
        await until(lambda: kafka.offset.offset == 1)
    assert (ran, kafka.sent) == ([1], [])


async def test_a_runner_whose_end_is_cancelled_stops_all_of_its_clients(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    stopped: list[str] = []

    async def stop_client(client: str) -> None:
        stopped.append(client)
        if client == "consumer":
            raise asyncio.CancelledError

    monkeypatch.setattr(clients, "stop_client", stop_client)
    found = clients.Clients("group", {})
    found.consumer, found.producer, found.admin = names = ["consumer", "producer", "admin"]
    with pytest.raises(asyncio.CancelledError):
        await found.stop()
    assert stopped == names


@virtual
async def test_a_crash_would_blame_only_the_running_record_of_a_flow_that_may_run_once(
    kafka: Kafka, runner: Runner
) -> None:
    kafka.keys = [b"ada"]
    committed = []

    @flow(idempotent=False)
    async def transfer(order: int) -> None:
        committed.append(tuple(kafka.offset))

    kafka.records = [b"1", b"2", b"3"]
    async with runner(flow=transfer, output="out"):
        await until(lambda: len(committed) == 3)
    assert committed == [(0, "0:1,"), (1, "1:1,"), (2, "2:1,")]
