"""Takes, sends and receives a member's snapshots.

Some steps block the event loop: fetching and packing the first part of the state when a snapshot is
taken (or the whole state, if the state machine has only one part), each further part, and each step
of restoring (a single one, if the state machine does not restore in steps). Compression, writing
and reading run outside of the loop.

The state machine gives its state as one or more *parts*. A *chunk* is a range of the bytes of a
snapshot file, which is sent to another member as one message. A *slice* is the steps that run
between two pauses for other tasks.
"""

import asyncio
import errno
import os
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from holon_actors.distributed.consensus.apply.applier import Applier
from holon_actors.distributed.consensus.apply.snapshot_codec import Work
from holon_actors.distributed.consensus.core.effects import ChunkToSend, ChunkToStore
from holon_actors.distributed.consensus.core.entries import SnapshotMeta
from holon_actors.distributed.consensus.core.inputs import (
    ChunkStored,
    SnapshotReceived,
    SnapshotRejected,
)
from holon_actors.distributed.consensus.core.messages import SnapshotChunk
from holon_actors.distributed.consensus.errors import naming
from holon_actors.distributed.consensus.storage import (
    ReadAhead,
    SnapshotCorrupted,
    Snapshots,
    SnapshotWriter,
)
from holon_actors.storage import DiskFull, FileMissing

_SLICE_S = 0.001
# A slice also ends after this many steps, as a simulated clock stands still while plain code runs.
_STEPS_MAX = 100
# Iterations of the event loop after each slice: a message that came meanwhile takes several
# iterations until it gets a reply. Idle iterations cost little.
_ITERATIONS_AFTER_SLICE = 4


@dataclass(frozen=True, slots=True)
class Taken:
    """A new snapshot is durable."""

    meta: SnapshotMeta


@dataclass(frozen=True, slots=True)
class NotTaken:
    """No snapshot was taken: the state cannot be packed, or the disk is full. The member goes on
    with its log.
    """

    reason: str


@dataclass(frozen=True, slots=True)
class Restored:
    """The state machine has the state of a snapshot, unless a newer snapshot has replaced it
    meanwhile.
    """

    meta: SnapshotMeta


@dataclass(slots=True, eq=False, repr=False)
class Snapshotting:
    """The snapshots of one member. `pipe` runs an awaitable in the background and sends its result
    to the member; `tell` sends a message to the member directly.

    While `restoring` is set the state machine has neither the old state nor the new one.
    """

    _applier: Applier
    _files: Snapshots
    _pipe: Callable[[Awaitable[object]], None]
    _tell: Callable[[object], None] | None
    busy: bool = False  # a snapshot is being taken
    restoring: SnapshotMeta | None = None
    _restores: asyncio.Lock = field(default_factory=asyncio.Lock)
    # The chunks that are being read, in the order in which the core wants them sent.
    _fetching: deque[tuple[ChunkToSend, asyncio.Future[bytes]]] = field(default_factory=deque)

    def take(self) -> None:
        """Start taking a snapshot of the current state. The member later gets `Taken` or
        `NotTaken`.
        """
        assert not self.busy
        self.busy = True
        applier = self._applier
        try:
            parts = applier.parts()
        except Exception as error:  # noqa: BLE001  # the state machine may raise any error
            self._pipe(_returning(_not_taken(error)))
            return
        meta = SnapshotMeta(applier.index, applier.term, applier.configuration)
        self._pipe(self._save(meta, parts))

    async def _save(self, meta: SnapshotMeta, parts: Iterator[bytes | Work]) -> Taken | NotTaken:
        try:
            writer = self._files.create(meta.index, meta.term)
        except OSError as error:
            lacks_descriptor = error.errno in (errno.EMFILE, errno.ENFILE)
            if lacks_descriptor or isinstance(error, DiskFull):
                return _not_taken(error)
            raise
        try:
            return await self._write(writer, meta, parts)
        except DiskFull as error:
            # The log finds out by itself if it still has space.
            writer.discard()
            return _not_taken(error)

    async def _write(
        self, writer: SnapshotWriter, meta: SnapshotMeta, parts: Iterator[bytes | Work]
    ) -> Taken | NotTaken:
        slices = Slices()
        while True:
            try:
                part = next(parts, None)
                if callable(part):
                    part = await self._files.offload(part, background=True)
            except Exception as error:  # noqa: BLE001  # the state machine may raise any error
                writer.discard()
                return _not_taken(error)
            if part is None:
                return Taken(await writer.finish(meta.configuration))
            await writer.write(part)
            await slices.stepped()

    def restore(self, meta: SnapshotMeta) -> None:
        """Start restoring a snapshot. The member later gets `Restored`."""
        self.restoring = meta
        self._pipe(self._restore(meta))

    async def _restore(self, meta: SnapshotMeta) -> Restored:
        # A newer snapshot waits until this one has let go of the state: only one may touch it at a
        # time.
        async with self._restores:
            await restore(self._applier, self._files, meta, lambda: self.restoring is meta)
        return Restored(meta)

    def fetch(self, node: str, chunk: ChunkToSend) -> None:
        """Read a chunk, and later send the member a `SnapshotChunk` message for `chunk.to`. No
        message is sent if the snapshot has been deleted; the core will want a chunk of the newer
        one.
        """
        try:
            reader = self._files.open(chunk.meta)
        except FileMissing:
            return
        fetched = reader.fetch(chunk.offset, chunk.size)
        self._fetching.append((chunk, fetched))
        fetched.add_done_callback(partial(self._fetched, node))

    def store(self, chunk: ChunkToStore) -> None:
        """Write a chunk to its place in the file. The member later gets `ChunkStored` or, after the
        last chunk, `SnapshotReceived` or `SnapshotRejected`. The next chunks may already be stored
        before that.
        """
        meta = chunk.meta
        stored = ChunkStored(meta, self._files.receive(meta, chunk.offset, chunk.data))
        if stored.offset == meta.size:
            self._pipe(self._received(meta))
            return
        pending = self._files.pending()
        if pending is None:
            self._notify(stored)
        else:
            pending.add_done_callback(partial(self._on_freed, stored, self._files.receiving))

    def close(self) -> None:
        """Send the member nothing more, as it has stopped."""
        self._tell = None

    # Chunks are many, so they are handled by callbacks instead of tasks.

    def _fetched(self, node: str, _finished: asyncio.Future[bytes]) -> None:
        """Pass chunks on in order. Reads finish in any order, and a gap would look like a loss."""
        while self._fetching:
            chunk, data = self._fetching[0]
            if not data.done():
                return
            self._fetching.popleft()
            if not self._has_failed(data):
                self._notify(
                    SnapshotChunk(
                        node, chunk.to, chunk.term, chunk.meta, chunk.offset, data.result()
                    )
                )

    def _on_freed(self, stored: ChunkStored, receiving: object, work: asyncio.Future[None]) -> None:
        """Report a stored chunk once there is room for more writes, unless the snapshot was
        restarted.
        """
        if self._files.receiving is receiving and not self._has_failed(work):
            self._notify(stored)

    def _has_failed(self, work: asyncio.Future[Any]) -> bool:
        """True if a write or read has failed. The member then gets the error."""
        if work.exception() is None:
            return False
        self._pipe(work)
        return True

    def _notify(self, message: object) -> None:
        if self._tell is not None:
            self._tell(message)

    async def _received(self, meta: SnapshotMeta) -> SnapshotReceived | SnapshotRejected:
        try:
            await self._files.accept(meta)
        except SnapshotCorrupted as error:
            return SnapshotRejected(meta, str(error))
        return SnapshotReceived(meta)


async def _returning(message: NotTaken) -> NotTaken:
    return message


def _not_taken(error: Exception) -> NotTaken:
    return NotTaken(f"{type(error).__name__}: {error}")


async def restore(
    applier: Applier, files: Snapshots, meta: SnapshotMeta, is_wanted: Callable[[], bool]
) -> None:
    """Restore a snapshot into the state machine, step by step, with other work in between, for as
    long as `is_wanted` returns True. Raises `SnapshotCorrupted`, `NewerFormat`,
    `UnreadableSnapshot`, `StorageError` and the errors of the state machine.
    """
    if not meta.index or not is_wanted():
        return
    file = ReadAhead(files.open(meta), at_once=not applier.restores_in_steps)
    unpacked: bytes | None = None
    slices = Slices()
    # Closing the generator makes the state machine let go of its state before another snapshot is
    # restored.
    restoring = applier.restoring(file.read, meta.size, meta.configuration)
    with naming(files.name(meta)), closing(restoring) as steps:
        while is_wanted():
            missing = file.missing()
            if missing is not None:
                await missing
                continue
            try:
                work = steps.send(unpacked)
            except StopIteration:
                return
            unpacked = None if work is None else await files.offload(work)
            await slices.stepped()


class Slices:
    """Limits the steps that run without a pause to a millisecond or a hundred steps."""

    def __init__(self) -> None:
        self._time = asyncio.get_running_loop().time
        self._due = self._time() + _SLICE_S
        self._steps = 0

    def late(self) -> bool:
        """True if the time of this slice is over."""
        return self._time() >= self._due

    async def stepped(self) -> None:
        """Count a step. At the end of a slice, let other tasks run."""
        self._steps += 1
        if self._steps < _STEPS_MAX and not self.late():
            return
        if hasattr(os, "sched_yield"):  # not available on all platforms
            # Linux flushes files in kernel threads bound to this processor. They would wait for
            # milliseconds while it is busy, and commands would wait for them.
            os.sched_yield()
        for _ in range(_ITERATIONS_AFTER_SLICE):
            await asyncio.sleep(0)
        self._steps = 0
        self._due = self._time() + _SLICE_S
