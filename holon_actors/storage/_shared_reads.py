"""Lets the reads that wait for a connection share one statement.

With a server that is 80 ms away, 500 reads would take 40 s one after the other. So the read whose
turn has come also fetches the rows of those behind it, which then return in their own turns without
a statement. No read is delayed to collect others.

A read joins only a statement that is sent after it was requested, so it sees all earlier commits.
"""

import math
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import islice

from holon_actors.storage.store import BlockingConnection, Range, Snapshot

_READS_MAX = 32  # in one statement
# A shared statement that fails after this long may have been too large, as for the server's
# `statement_timeout`. Its reads would fail again if their retries shared the next statement.
_LATE_FAILURE_S = 1.0
_SINGLY_S = 30.0  # After such a failure, no statement is shared for this long.


@dataclass(slots=True, eq=False)
class Read:
    """The arguments of `Store.read`."""

    ranges: Sequence[Range]
    counted: Sequence[Range]
    snapshot: Snapshot | None = None  # set if the statement of an earlier read has fetched it


class SharedReads:
    """The waiting reads of one store. Any thread may call `add` and `discard`, while one calls
    `run`. That needs no lock, as each use of `_waiting` is a single operation.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._waiting: OrderedDict[Read, None] = OrderedDict()
        self._singly_until = -math.inf

    def add(self, read: Read) -> None:
        """Let a read join the statement of an earlier one."""
        self._waiting[read] = None

    def discard(self, read: Read) -> None:
        """Forget a read, if it still waits."""
        self._waiting.pop(read, None)

    def run(self, read: Read, connection: BlockingConnection) -> Snapshot:
        """Return the snapshot of the read whose turn has come. If its statement fails, the reads
        that have joined it run singly in their turns.
        """
        if read.snapshot is not None:
            return read.snapshot
        followers = self._take_followers(read)
        if not followers:
            return connection.read(read.ranges, read.counted)

        ranges = [key_range for member in (read, *followers) for key_range in member.ranges]
        started = self._clock()
        try:
            shared = connection.read(ranges, ())
        except Exception:
            if self._clock() - started >= _LATE_FAILURE_S:
                self._singly_until = self._clock() + _SINGLY_S
            raise
        rows = iter(shared.rows)
        snapshot = shared._replace(rows=list(islice(rows, len(read.ranges))))
        for follower in followers:
            follower.snapshot = shared._replace(rows=list(islice(rows, len(follower.ranges))))
        return snapshot

    def _take_followers(self, read: Read) -> list[Read]:
        """Remove a read from the waiting ones, with those that join its statement."""
        try:
            del self._waiting[read]
        except KeyError:  # It has been part of a statement that failed.
            return []
        # A count may be slow, so it shares no statement.
        if read.counted or self._clock() < self._singly_until:
            return []
        followers: list[Read] = []
        while self._waiting and len(followers) < _READS_MAX - 1:
            try:
                follower, _ = self._waiting.popitem(last=False)
            except KeyError:  # The last one has just been cancelled.
                break
            if follower.counted:
                break
            followers.append(follower)
        return followers
