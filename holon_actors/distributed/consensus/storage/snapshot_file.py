"""Snapshot files: writing an incomplete one, and reading a complete one.

Snapshots can be large, so both happen in *pieces* of a megabyte, outside of the event loop.
`PartialFile` writes, `SnapshotReader` reads, and `ReadAhead` prefetches for a reader that goes
through the file in order.
"""

import asyncio
from collections import deque

from xxhash import xxh3_64

from holon_actors.distributed.consensus.core.entries import SnapshotMeta
from holon_actors.distributed.consensus.storage.errors import SnapshotCorrupted
from holon_actors.storage import Disk, File
from holon_actors.storage.disk import Buffer

PIECE = 1 << 20
# Writes that may be in flight when more bytes are added. More writes would not be faster, and would
# touch new memory. Larger pieces would delay the syncs of the log.
_AHEAD = 1
# Fetches that may be in flight, and how many bytes ahead they are started.
_FETCHES = 4
_AHEAD_BYTES = _FETCHES * PIECE


class Checksum:
    """The checksum of a snapshot: XXH3, which takes a twentieth of the time of a CRC. With a CRC a
    new member would spend a third of its time on checksums.
    """

    __slots__ = ("_hash", "add")

    def __init__(self) -> None:
        self._hash = xxh3_64()
        self.add = self._hash.update  # adds bytes

    @property
    def value(self) -> int:
        """The checksum of all bytes added, with 63 bits."""
        return self._hash.intdigest() >> 1


class PartialFile:
    """An incomplete snapshot, under a name without any reference in the log.

    Pieces are written outside of the event loop and may finish in any order. The snapshot is
    complete after the last write. With `keep` the file stays in the system's cache, for snapshots
    to be fetched by other members, which would otherwise wait for the device.
    """

    def __init__(self, disk: Disk, name: str, *, keep: bool = True) -> None:
        self.size = 0
        self.checksum = Checksum()
        self._disk = disk
        self._keep = keep
        # Small writes are gathered until they fill a piece, as each write costs a flush.
        self._gathered = bytearray()
        self._stores: list[asyncio.Future[None]] = []  # writes in flight or failed
        self._file = disk.open(name, create=True)
        self._file.truncate(0)  # a file may remain from before a crash

    def put(self, data: bytes | memoryview) -> None:
        """Start appending bytes, which must not change any more. Raises `StorageError`."""
        self.size += len(data)
        self.checksum.add(data)
        if len(data) >= PIECE and not self._gathered:
            self._store(data)
            return
        self._gathered += data
        if len(self._gathered) >= PIECE:
            self._store_gathered()

    def _store_gathered(self) -> None:
        gathered = self._gathered
        self._gathered = bytearray()
        self._store(gathered)

    def _store(self, data: Buffer) -> None:
        self._stores.append(self._file.store(self.size - len(data), data, keep=self._keep))

    def pending(self, most: int = _AHEAD) -> asyncio.Future[None] | None:
        """Return the write to wait for if more than `most` writes are in flight, else None. A write
        that has failed is returned first; its `result()` raises `StorageError`.
        """
        self._stores = [write for write in self._stores if not write.done() or write.exception()]
        for store in self._stores:
            if store.done():
                return store
        return self._stores[-1 - most] if len(self._stores) > most else None

    async def settle(self, most: int = _AHEAD) -> None:
        """Wait until at most `most` writes are in flight. Raises `StorageError`."""
        while True:
            piece = self.pending(most)
            if piece is None:
                return
            await asyncio.wait([piece])
            piece.result()

    async def finish(self, name: str) -> None:
        """Complete the snapshot and give it its final name. Then it survives a crash. Raises
        `StorageError`.
        """
        if self._gathered:
            self._store_gathered()
        await self.settle(0)
        self._disk.rename(self._file.name, name)
        await self._disk.sync_names()
        self.close()

    def close(self) -> None:
        """Close the file."""
        self._gathered.clear()
        self._stores.clear()
        self._file.close()

    def discard(self) -> None:
        """Close and delete the file. Raises `StorageError`."""
        self.close()
        if self._disk.exists(self._file.name):
            self._disk.remove(self._file.name)


class SnapshotReader:
    """Reads a complete snapshot."""

    def __init__(self, file: File, meta: SnapshotMeta) -> None:
        self.meta = meta
        # True if the snapshot was opened since the last call of `Snapshots.remove_before`.
        self.wanted = True
        self._file = file
        if file.size != meta.size:
            size = file.size
            file.close()
            raise SnapshotCorrupted(file.name, f"{size} bytes instead of {meta.size}")

    def read(self, offset: int, size: int) -> bytes:
        """Return `size` bytes, or fewer at the end of the file. Raises `StorageError`."""
        return self._file.read(offset, size)

    def fetch(self, offset: int, size: int) -> asyncio.Future[bytes]:
        """Like `read`, but outside of the event loop."""
        return self._file.fetch(offset, size)

    async def check(self) -> None:
        """Check the snapshot. Raises `SnapshotCorrupted` if it does not match its metadata, and
        `StorageError`.
        """
        checksum = Checksum()
        for offset in range(0, self.meta.size, PIECE):
            checksum.add(self._file.read(offset, PIECE))
            await asyncio.sleep(0)
        if checksum.value != self.meta.checksum:
            raise SnapshotCorrupted(self._file.name, "it does not match its checksum")

    def close(self) -> None:
        """Close the file."""
        self._file.close()


class ReadAhead:
    """Reads a whole snapshot in order. The next bytes are fetched outside of the event loop, so
    that they are in the system's cache when they are read: a few pieces ahead, or the whole
    snapshot if it will be read `at_once`.
    """

    def __init__(self, reader: SnapshotReader, *, at_once: bool) -> None:
        self._reader = reader
        self._size = reader.meta.size
        self._ahead = self._size if at_once else _AHEAD_BYTES
        self._read_to = 0  # end of the last read
        # The offset up to which fetches have finished.
        self._fetched = 0
        # The offset up to which fetches were started.
        self._started = 0
        self._pieces: deque[asyncio.Future[bytes]] = deque()  # from `_fetched` to `_started`

    def read(self, offset: int, size: int) -> bytes:
        """Return `size` bytes, even if they have not been fetched yet. See
        `SnapshotReader.read`.
        """
        self._read_to = offset + size
        return self._reader.read(offset, size)

    def missing(self) -> asyncio.Future[bytes] | None:
        """Return the fetch to wait for before reading on, or None. Call again after waiting. Raises
        `StorageError`, as the future does.
        """
        while self._pieces and self._pieces[0].done():
            self._pieces.popleft().result()
            self._fetched += PIECE
        due = min(self._read_to + self._ahead, self._size)
        while len(self._pieces) < _FETCHES and self._started < min(due + _AHEAD_BYTES, self._size):
            self._pieces.append(self._reader.fetch(self._started, PIECE))
            self._started += PIECE
        return self._pieces[0] if self._fetched < due else None
