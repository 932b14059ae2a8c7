"""Errors of files and disks, named for what the caller does next."""

import errno
import os
from typing import Any

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named

# The values of `errno` that are raised as `DiskFull`.
FULL = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})


@wire_named("holon_actors.storage.errors.StorageError")
class StorageError(HolonError, OSError):
    """An operation on the disk failed: stop relying on the file, or retry if that is safe.

    `path` is the file or directory, `operation` the method, such as "read", and `errno` the
    system's error number. A failed write may have been done in part.
    """

    def __init__(self, path: str, operation: str, number: int, reason: str | None = None) -> None:
        self.path = path
        self.operation = operation
        self.reason = reason or os.strerror(number)
        super().__init__(number, self.reason, path)

    def __str__(self) -> str:
        return f"{self.operation} {self.path!r}: {self.reason}"

    def __reduce__(self) -> tuple[Any, ...]:
        return (type(self), (self.path, self.operation, self.errno, self.reason))


@wire_named("holon_actors.storage.errors.DiskFull")
class DiskFull(StorageError):
    """The disk is full: free some space. Nothing or a part of the data was written."""


@wire_named("holon_actors.storage.errors.FileMissing")
class FileMissing(StorageError, FileNotFoundError):
    """No file has this name: create the file, or correct the name."""


@wire_named("holon_actors.storage.errors.SyncFailed")
class SyncFailed(StorageError):
    """A sync failed, so the durable content of the file is unknown: recover from another copy.

    The operating system may drop the changes that it could not write and call the next sync a
    success. Every later sync of the file therefore fails as well.
    """


@wire_named("holon_actors.storage.errors.DiskLocked")
class DiskLocked(StorageError):
    """Another process uses the directory: stop that process, or use another directory."""


@wire_named("holon_actors.storage.errors.StorageClosed")
class StorageClosed(HolonError, ValueError):
    """A file or disk was used after `close`: a bug in the calling code."""

    def __init__(self, path: str, operation: str) -> None:
        super().__init__(f"{operation} {path!r}: it is closed")
        self.path = path
        self.operation = operation


@wire_named("holon_actors.storage.errors.InvalidFileName")
class InvalidFileName(HolonError, ValueError):
    """A file name that could lead out of the directory, or that some systems do not accept."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"{name!r} is not a valid file name: use at most 200 letters, digits, '_', '-' and "
            "'.', and do not start with '.'"
        )
        self.name = name


def storage_error(path: str, operation: str, error: OSError) -> StorageError:
    """Return the `StorageError`, or its subclass, for an error of the operating system."""
    number = error.errno or errno.EIO
    if number in FULL:
        return DiskFull(path, operation, number)
    if number == errno.ENOENT:
        return FileMissing(path, operation, number)
    return StorageError(path, operation, number)
