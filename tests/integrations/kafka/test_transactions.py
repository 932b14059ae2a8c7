"""Results and offsets of a partition, with a producer that the test plays."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import IllegalStateError, InvalidTxnState

from holon_actors.integrations.kafka import transactions
from holon_actors.integrations.kafka.transactions import PartitionTransactions, Sent

pytestmark = pytest.mark.full


class Producer:
    """Refuses the record `refused`. As in aiokafka, only its future tells."""

    def __init__(self) -> None:
        self.committed = 0
        self.is_late = False  # the answer to the next commit

    async def start(self) -> None:
        pass

    async def begin_transaction(self) -> None:
        pass

    async def abort_transaction(self) -> None:
        pass

    async def commit_transaction(self) -> None:
        self.committed += 1
        if self.is_late:
            self.is_late = False
            raise TimeoutError

    async def send_offsets_to_transaction(self, offsets: Any, group: str) -> None:
        pass

    async def send(self, topic: str, value: bytes, **_: Any) -> asyncio.Future[None]:
        written: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        if value == b"refused":
            written.set_exception(InvalidTxnState())
        else:
            written.set_result(None)
        return written


async def test_nothing_is_committed_if_one_of_the_results_is_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    producer = Producer()
    monkeypatch.setattr(transactions, "new_client", lambda *_, **__: producer)
    found = PartitionTransactions(TopicPartition("in", 0), "group", {})
    await found.start()
    found.write(0, Sent("out", b"taken", None, []))
    await found.commit(1, "")
    assert producer.committed == 1
    found.write(1, Sent("out", b"refused", None, []))
    found.write(2, Sent("out", b"taken", None, []))
    with pytest.raises(InvalidTxnState):
        await found.commit(3, "")
    assert producer.committed == 1


async def test_results_are_not_written_again_after_a_commit_whose_outcome_is_unknown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    producer = Producer()
    monkeypatch.setattr(transactions, "new_client", lambda *_, **__: producer)
    found = PartitionTransactions(TopicPartition("in", 0), "group", {})
    await found.start()
    found.write(0, Sent("out", b"taken", None, []))
    producer.is_late = True
    with pytest.raises(TimeoutError):
        await found.commit(1, "")
    with pytest.raises(IllegalStateError):
        await found.commit(1, "")  # as at the end of a drain or a rebalance
    assert producer.committed == 1
