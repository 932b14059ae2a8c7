"""What the log of a connection says about the outages of its store."""

import asyncio
import logging

import pytest

from holon_actors.persistence.connection import connect, outage_log
from holon_actors.storage.store import ABSENT, StoreFailure, Write
from tests.durable.kit import CountingStore
from tests.support.virtual_time import run_virtual


class FailingStore(CountingStore):
    """Fails the next `failures_left` commits, each after `failure_s`."""

    failures_left = 0
    failure_s = 0.0

    async def commit(self, writes):
        if self.failures_left:
            self.failures_left -= 1
            await asyncio.sleep(self.failure_s)
            raise StoreFailure("no space left")
        return await super().commit(writes)


def list_warnings(caplog, monkeypatch, failure_counts, pause_s, failure_s=0.0):
    """Write once for each count of failures, and return the words that tell the lines apart."""

    async def main():
        store = FailingStore()
        store.failure_s = failure_s
        connection = connect(store)
        for number, store.failures_left in enumerate(failure_counts):
            assert await connection.write(Write(b"row %d" % number, ABSENT, 1, b""))
            assert connection.failure is None
            await asyncio.sleep(pause_s)
        await asyncio.sleep(100)
        connection.close()

    monkeypatch.setattr(outage_log, "_log", logging.getLogger(__name__))
    run_virtual(main())
    assert {record.levelname for record in caplog.records} <= {"WARNING"}
    words = ("unavailable", "available again", "a commit has failed")
    return [next(word for word in words if word in text) for text in caplog.messages]


@pytest.mark.parametrize(("pause_s", "line_pairs"), [(100, 10), (1, 2)], ids=["rare", "full disk"])
def test_each_outage_has_two_warnings_unless_they_keep_coming(
    caplog, monkeypatch, pause_s, line_pairs
):
    warnings = list_warnings(caplog, monkeypatch, [3] * 10, pause_s)
    assert warnings == ["unavailable", "available again"] * line_pairs


@pytest.mark.parametrize(("failure_s", "warnings"), [(0, []), (10, ["a commit has failed"])])
def test_a_single_failure_is_logged_only_if_it_was_a_stall(
    caplog, monkeypatch, failure_s, warnings
):
    assert list_warnings(caplog, monkeypatch, [1], 0, failure_s) == warnings
