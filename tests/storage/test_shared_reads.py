"""Which waiting reads share a statement."""

from __future__ import annotations

import pytest

from holon_actors.storage._shared_reads import Read, SharedReads
from holon_actors.storage.store import Range, Row, Snapshot, StoreFailure


class Server:
    """Has one row for each range, and records the number of ranges in each statement."""

    def __init__(self) -> None:
        self.now = 0.0
        self.statements: list[int] = []
        self.fails_after_s: float | None = None  # for the next statement
        self.reads = SharedReads(lambda: self.now)

    def read(self, ranges, counted):
        self.statements.append(len(ranges))
        if self.fails_after_s is not None:
            self.now += self.fails_after_s
            self.fails_after_s = None
            raise StoreFailure("failed")
        rows = [[Row(key_range.start, 1, b"")] for key_range in ranges]
        return Snapshot(self.now, rows, [1] * len(counted))

    def request(self, count: int, *, ranges: int = 1, is_counting: bool = False) -> list[Read]:
        reads = []
        for number in range(count):
            key_ranges = [Range(b"%d/%d" % (number, index), b"~") for index in range(ranges)]
            reads.append(Read(key_ranges, key_ranges if is_counting else ()))
            self.reads.add(reads[-1])
        return reads

    def run(self, reads: list[Read]) -> None:
        """Give each read its turn, and check that it gets its own rows."""
        for read in reads:
            snapshot = self.reads.run(read, self)
            assert [row.key for (row,) in snapshot.rows] == [start for start, *_ in read.ranges]
            assert len(snapshot.counts) == len(read.counted)


@pytest.fixture
def server() -> Server:
    return Server()


def test_up_to_32_waiting_reads_share_a_statement(server):
    server.run(server.request(70))
    assert server.statements == [32, 32, 6]


def test_reads_with_different_numbers_of_ranges_each_get_their_own_rows(server):
    server.run([*server.request(2, ranges=3), *server.request(1, ranges=0), *server.request(2)])
    assert server.statements == [8]


def test_a_count_shares_no_statement(server):
    server.run([*server.request(3), *server.request(2, is_counting=True), *server.request(4)])
    assert server.statements == [3, 1, 1, 4]


def test_a_cancelled_read_is_not_fetched(server):
    first, cancelled, last = server.request(3)
    server.reads.discard(cancelled)
    server.run([first, last])
    assert server.statements == [2]


@pytest.mark.parametrize(("fails_after_s", "retries"), [(4.0, [1, 1, 1]), (0.1, [3])])
def test_the_retries_of_a_statement_that_has_failed_late_run_singly(server, fails_after_s, retries):
    first, *followers = server.request(3)
    server.fails_after_s = fails_after_s
    with pytest.raises(StoreFailure):
        server.run([first])
    server.run(followers)
    server.run(server.request(3))
    server.now += 30
    server.run(server.request(3))
    assert server.statements == [3, 1, 1, *retries, 3]
