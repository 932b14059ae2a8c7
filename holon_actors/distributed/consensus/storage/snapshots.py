"""The snapshot files of one group.

A file is written under a temporary name, synced and renamed, and then the new name is synced. Only
after that may a record refer to the file. The final name contains the whole metadata, so that
another snapshot of the same index cannot replace one that a record still refers to.
"""

import asyncio
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple, TypeAlias

from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.entries import SnapshotMeta
from holon_actors.distributed.consensus.errors import naming
from holon_actors.distributed.consensus.storage.errors import SnapshotCorrupted
from holon_actors.distributed.consensus.storage.snapshot_file import (
    PIECE,
    PartialFile,
    SnapshotReader,
)
from holon_actors.storage import Disk, FileMissing, StorageError

# Checks what a snapshot contains, which this package does not know. Takes a function that
# reads at an offset, and the snapshot's size.
ContentCheck: TypeAlias = Callable[[Callable[[int, int], bytes], int], None]

_NAME = re.compile(r"snapshot(-\d+){4}-[0-9a-f]{16}|partial-\d+-\d+")


class _Incoming(NamedTuple):
    """A snapshot that is being received, and the file that it is written to."""

    meta: SnapshotMeta
    file: PartialFile


class Snapshots:
    """Creates, receives, reads and deletes snapshots.

    A snapshot of size 0, such as the one of index 0, has no file. The methods raise `StorageError`
    if the disk fails.
    """

    def __init__(self, disk: Disk, group: int) -> None:
        self._disk = disk
        self._group = group
        self._partial_count = 0
        self._receiving: _Incoming | None = None
        self._durable: dict[str, SnapshotMeta] = {}  # the durable snapshots by name
        self._readers: dict[str, SnapshotReader] = {}

    def create(self, index: int, term: int) -> SnapshotWriter:
        """Create a file for the state machine's state at an applied index."""
        return SnapshotWriter(self, self._partial(keep=True), index, term)

    async def save(
        self, index: int, term: int, configuration: Configuration, pieces: Iterable[bytes]
    ) -> SnapshotMeta:
        """Write a snapshot from pieces. Returns its metadata, for `SnapshotTaken`."""
        writer = self.create(index, term)
        try:
            for piece in pieces:
                await writer.write(piece)
            return await writer.finish(configuration)
        except BaseException:
            with suppress(StorageError):
                writer.discard()
            raise

    def open(self, meta: SnapshotMeta) -> SnapshotReader:
        """Open a complete snapshot for reading. The file stays open until the snapshot is deleted.

        Raises `FileMissing` if the snapshot does not exist, for example after a newer one has
        replaced it, and `SnapshotCorrupted` if the file has the wrong size.
        """
        name = self.name(meta)
        reader = self._readers.get(name)
        if reader is None:
            reader = self._readers[name] = SnapshotReader(self._disk.open(name), meta)
        reader.wanted = True
        return reader

    async def check(self, meta: SnapshotMeta, check_content: ContentCheck | None = None) -> None:
        """Check that a snapshot exists and is undamaged. Raises `SnapshotCorrupted` and the errors
        of `check_content`.
        """
        if not meta.size:
            return
        try:
            reader = SnapshotReader(self._disk.open(self.name(meta)), meta)
        except FileMissing as error:
            raise SnapshotCorrupted(self.name(meta), "the file is missing") from error
        try:
            await reader.check()
            with naming(self.name(meta)):
                if check_content is not None:
                    check_content(reader.read, meta.size)
        finally:
            reader.close()
        self._durable[self.name(meta)] = meta

    def receive(self, meta: SnapshotMeta, offset: int, data: bytes | memoryview) -> int:
        """Append bytes to the snapshot being received. Returns its size so far.

        Offset 0 starts the snapshot again. Bytes that do not follow directly on the stored ones are
        ignored. Check `pending` before adding many more.
        """
        if offset == 0:
            self._start(meta)
        file = self._partial_of(meta)
        if file is None:
            return 0
        if offset == file.size:
            file.put(data)
        return file.size

    @property
    def receiving(self) -> object:
        """An object that stands for the snapshot being received. It changes when the snapshot is
        given up or started again.
        """
        return self._receiving

    def pending(self) -> asyncio.Future[None] | None:
        """Return the write to wait for before adding more bytes to the snapshot being received, or
        None. See `PartialFile.pending`.
        """
        return None if self._receiving is None else self._receiving.file.pending()

    async def accept(self, meta: SnapshotMeta) -> None:
        """Check and keep the received snapshot.

        Raises `SnapshotCorrupted` if the snapshot is damaged. The file is then deleted, and must be
        sent again.
        """
        file = self._partial_of(meta)
        if file is None:
            raise SnapshotCorrupted(self.name(meta), "no data has been received")
        if (file.size, file.checksum.value) != (meta.size, meta.checksum):
            self.discard()
            raise SnapshotCorrupted(self.name(meta), "it does not match its size and checksum")
        self._receiving = None
        await self._keep(file, meta)

    def offload(
        self, work: Callable[[], bytes], *, background: bool = False
    ) -> asyncio.Future[bytes]:
        """Run a function outside of the event loop. See `Disk.offload`."""
        return self._disk.offload(work, background=background)

    def discard(self) -> None:
        """Delete the snapshot being received."""
        if self._receiving is not None:
            self._receiving.file.discard()
            self._receiving = None

    def remove_before(self, meta: SnapshotMeta) -> None:
        """Delete older snapshots, as a durable record refers to this one.

        A snapshot opened since the last call stays until the next call: it is being sent to a
        member, and deleting it would force the member to start again.
        """
        current = self.name(meta)
        for name, other in list(self._durable.items()):
            if name != current and other.index <= meta.index and not self._spare_once(name):
                del self._durable[name]
                self._disk.remove(name)

    def holds(self, meta: SnapshotMeta) -> bool:
        """True if a record may refer to a snapshot, because the file is durable or not needed."""
        return not meta.size or self.name(meta) in self._durable

    def name(self, meta: SnapshotMeta) -> str:
        """Return the name of a snapshot's file."""
        return f"snapshot-{self._group}-{meta.index}-{meta.term}-{meta.size}-{meta.checksum:016x}"

    def close(self) -> None:
        """Close all files."""
        if self._receiving is not None:
            self._receiving.file.close()
            self._receiving = None
        for reader in self._readers.values():
            reader.close()
        self._readers.clear()

    def _spare_once(self, name: str) -> bool:
        """Return True if the snapshot was opened since the last call. Otherwise close its
        reader.
        """
        reader = self._readers.get(name)
        if reader is None:
            return False
        if reader.wanted:
            reader.wanted = False
            return True
        del self._readers[name]
        reader.close()
        return False

    def _partial_of(self, meta: SnapshotMeta) -> PartialFile | None:
        if self._receiving is None or self._receiving.meta != meta:
            return None
        return self._receiving.file

    def _start(self, meta: SnapshotMeta) -> None:
        self.discard()
        self._receiving = _Incoming(meta, self._partial(keep=False))

    def _partial(self, *, keep: bool) -> PartialFile:
        self._partial_count += 1
        return PartialFile(self._disk, f"partial-{self._group}-{self._partial_count}", keep=keep)

    async def _keep(self, file: PartialFile, meta: SnapshotMeta) -> None:
        await file.finish(self.name(meta))
        self._durable[self.name(meta)] = meta


class SnapshotWriter:
    """Writes a new snapshot."""

    def __init__(self, snapshots: Snapshots, file: PartialFile, index: int, term: int) -> None:
        self._snapshots = snapshots
        self._file = file
        self._index = index
        self._term = term

    async def write(self, data: bytes) -> None:
        """Append bytes. Raises `StorageError`."""
        view = memoryview(data)
        for start in range(0, len(view), PIECE):
            if start:
                await asyncio.sleep(0)
            self._file.put(view[start : start + PIECE])
            await self._file.settle()

    async def finish(self, configuration: Configuration) -> SnapshotMeta:
        """Complete the snapshot, make it durable and return its metadata. Raises `StorageError`,
        and ValueError if it is empty.
        """
        if not self._file.size:
            raise ValueError("the snapshot is empty")
        file = self._file
        meta = SnapshotMeta(self._index, self._term, configuration, file.size, file.checksum.value)
        await self._snapshots._keep(file, meta)
        return meta

    def discard(self) -> None:
        """Delete the incomplete snapshot. Raises `StorageError`."""
        self._file.discard()


def is_snapshot(name: str) -> bool:
    """True if a file of this name is a complete or incomplete snapshot."""
    return _NAME.fullmatch(name) is not None
