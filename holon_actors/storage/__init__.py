"""The files and databases in which Holon keeps its data. Applications rarely use them directly.

A *store* is an ordered table of rows in SQLite, PostgreSQL or memory, on which durable jobs and
stored actors are built. Start with `store.py`. A *disk* is a directory of files that survive a
crash, for journals. Start with `disk.py`. Only the names of the disk are exported here.

`Told` is the type of a callback for the end of a sync. It gets the error, or None on success.
"""

from typing import TYPE_CHECKING

from holon_actors.util.lazy_names import on_first_use

if TYPE_CHECKING:
    from holon_actors.storage.disk import Disk, File
    from holon_actors.storage.errors import (
        DiskFull,
        DiskLocked,
        FileMissing,
        InvalidFileName,
        StorageClosed,
        StorageError,
        SyncFailed,
    )
    from holon_actors.storage.group_commit import SharedSync, Told
    from holon_actors.storage.os_disk import OsDisk
else:
    __getattr__, __dir__ = on_first_use(__name__)

__all__ = [
    "Disk",
    "DiskFull",
    "DiskLocked",
    "File",
    "FileMissing",
    "InvalidFileName",
    "OsDisk",
    "SharedSync",
    "StorageClosed",
    "StorageError",
    "SyncFailed",
    "Told",
]
