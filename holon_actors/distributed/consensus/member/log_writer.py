"""Writes a member's records to its log.

Records are written at once, and synced outside of the event loop. The records that are written
while a sync runs share the next one.

A *record* is the changes of one step of the Raft algorithm, which are stored on disk together. A
*sync* makes all records written so far survive a crash.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from holon_actors.distributed.consensus.core.effects import Record
from holon_actors.distributed.consensus.storage import GroupLog
from holon_actors.distributed.consensus.wire.peer_messages import Blobs


@dataclass(frozen=True, slots=True)
class Synced:
    """All records up to `number` are durable."""

    number: int


@dataclass(frozen=True, slots=True)
class NotSynced:
    """A sync has failed. From then on it cannot be known which records are durable."""

    error: BaseException


@dataclass(slots=True, eq=False, repr=False)
class LogWriter:
    """Writes records and keeps them in sync with the disk. `tell` sends the result of each sync to
    the member, in a later iteration of the event loop.

    Invariant: at most one sync is running, and one is running unless all records are durable.
    """

    _log: GroupLog
    _blobs: Blobs
    _tell: Callable[[Synced | NotSynced], None] | None
    syncing: bool = False
    written: int = 0  # number of the last record

    def write(self, record: Record) -> None:
        """Write a record and have it synced. Raises `StoreBroken`."""
        entries = record.entries
        packed = self._blobs.of(entries) if entries else None
        self._log.append(record, packed)
        self.written = record.number
        if not self.syncing:
            self._start()

    def synced(self, number: int) -> None:
        """Handle the end of a sync that covered the records up to `number`. Raises
        `StoreBroken`.
        """
        self.syncing = False
        if number < self.written:
            self._start()

    def close(self) -> None:
        """Send no more results, as the member has stopped."""
        self._tell = None

    def _start(self) -> None:
        self.syncing = True
        self._log.sync_then(partial(self._ended, self.written))

    def _ended(self, number: int, error: BaseException | None) -> None:
        if self._tell is None:
            return
        if error is None:
            self._tell(Synced(number))
        else:
            self._tell(NotSynced(error))
