"""Stores a member's log and snapshots durably, on a `Disk`.

    store = await LogStore.read(disk, owner="a")       # reads and checks the log
    await store.begin()                                # repairs it; `LogStore.open` does both
    log = store.log("orders")                          # the log of one group, created if new
    log.recovered                                      # the recovered state, until the first append
    log.append(record)                                 # writes the record
    await log.sync()                                   # makes it durable, with all before it
    meta = await log.snapshots.save(index, term, configuration, pieces)
    log.snapshots.open(meta).read(offset, size)
    log.snapshots.receive(meta, offset, data)          # returns the stored size; then `accept`
    await store.close()

After a failed write or sync the store stays broken: it acknowledges nothing more.

Terms of this package:

- A *segment* is one file of the log. All groups of a host write to the same segments.
- A *record* is one write to a segment. The first record of a segment is its *opening*.
- A *blob* is a run of entries, packed as bytes (`wire/packing.py`).
- An entry is *live* until it is truncated or compacted. The *head* is the first segment with live
  entries, and segments before it are deleted.
- A write is *torn* if a crash has let only a part of it reach the disk.
"""

from holon_actors.distributed.consensus.storage.errors import (
    FolderMismatch,
    LogCorrupted,
    SnapshotCorrupted,
    StoreBroken,
)
from holon_actors.distributed.consensus.storage.group_log import GroupLog
from holon_actors.distributed.consensus.storage.settings import StoreSettings
from holon_actors.distributed.consensus.storage.snapshot_file import ReadAhead, SnapshotReader
from holon_actors.distributed.consensus.storage.snapshots import Snapshots, SnapshotWriter
from holon_actors.distributed.consensus.storage.store import LogStore, StoreStatistics

__all__ = [
    "FolderMismatch",
    "GroupLog",
    "LogCorrupted",
    "LogStore",
    "ReadAhead",
    "SnapshotCorrupted",
    "SnapshotReader",
    "SnapshotWriter",
    "Snapshots",
    "StoreBroken",
    "StoreSettings",
    "StoreStatistics",
]
