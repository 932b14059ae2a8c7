"""Errors of a member's log and snapshots, named for what the caller does next."""

import errno
from typing import Any

from holon_actors.distributed.consensus.errors import FolderMismatch, NewerFormat, RaftError
from holon_actors.util.wire_names import wire_named

__all__ = ["FolderMismatch", "LogCorrupted", "NewerFormat", "SnapshotCorrupted", "StoreBroken"]


@wire_named("holon_actors.distributed.consensus.storage.errors.LogCorrupted")
class LogCorrupted(RaftError, ValueError):
    """Durable data has changed or is missing. The data directory was not modified. Restore the
    file, or remove this member from the group and add one with a new name and an empty directory.
    """

    def __init__(self, file: str, offset: int, reason: str) -> None:
        super().__init__(f"the log is damaged in {file!r} at byte {offset}: {reason}")
        self.file = file
        self.offset = offset
        self.reason = reason


@wire_named("holon_actors.distributed.consensus.storage.errors.SnapshotCorrupted")
class SnapshotCorrupted(RaftError, ValueError):
    """A snapshot does not match its record or the sender's description. Have it sent again; for the
    snapshot of a stored log, proceed as for `LogCorrupted`.
    """

    def __init__(self, file: str, reason: str) -> None:
        super().__init__(f"the snapshot {file!r} is damaged: {reason}")
        self.file = file
        self.reason = reason


@wire_named("holon_actors.distributed.consensus.storage.errors.StoreBroken")
class StoreBroken(RaftError, OSError):
    """A write or sync has failed, so it is unknown what is durable. Stop the member.

    `errno` is the number of the first error, `ENOSPC` if the disk is full. Once the disk works
    again or has free space, reopen the data directory to recover what is durable.
    """

    def __init__(self, reason: str, number: int = errno.EIO) -> None:
        super().__init__(number, reason)
        self.reason = reason

    def __reduce__(self) -> tuple[Any, ...]:
        # An `OSError` takes its number from the arguments of its constructor only.
        return (type(self), (self.reason, self.errno), self.__dict__)

    def __str__(self) -> str:
        return f"the log can no longer be written: {self.reason}"
