"""Durable files: an interface to the disk, and its implementation for the operating system."""

from typing import TYPE_CHECKING

from holon_actors.util.lazy_names import on_first_use

if TYPE_CHECKING:
    from holon_actors.storage._group_commit import SharedSync, Told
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
