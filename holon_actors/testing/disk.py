"""The simulated disk: the counterpart of `OsDisk`, with crashes and other faults.

A disk belongs to a node and survives its crashes. Synced data is always there after a crash.
Without faults all unsynced data is lost, which is the simplest behaviour that a disk may have. A
`DiskProfile` adds faults: some unsynced changes survive, in any order, writes are torn, operations
fail, bits flip.

Programs use it as a `holon_actors.storage.Disk`, in the same way as `OsDisk`.
"""

import asyncio
import errno
from collections.abc import Callable
from typing import TypeVar

from holon_actors.storage import FileMissing, StorageClosed, SyncFailed
from holon_actors.storage.disk import checked_name
from holon_actors.storage.group_commit import SharedSync, Told
from holon_actors.testing._choices.tape import Stream
from holon_actors.testing._disk.device import Device
from holon_actors.testing._disk.file import SimFile
from holon_actors.testing._disk.state import Change, DiskState, Inode, Write
from holon_actors.testing.profiles import DiskProfile

T = TypeVar("T")

# Called with kind, node and text for each fault.
DiskTrace = Callable[[str, str, str], None]


class SimDisk:
    """The disk of a node, a `holon_actors.storage.Disk`; get it from `Simulation.disk`.

    All operations raise `StorageError`, and `StorageClosed` after `close`.

    Args:
        loop: The event loop of the simulation.
        stream: The source of random choices.
        node: The name of the node.
        profile: The speed and the faults of the disk. Default: no faults, and a sync takes 1 ms.
        trace: Called with kind, node and text for each fault.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        stream: Stream,
        node: str = "node",
        *,
        profile: DiskProfile | None = None,
        trace: DiskTrace | None = None,
    ) -> None:
        self.node = node
        self._trace = trace
        self._state = DiskState()
        self._device = Device(loop, stream, node, profile or DiskProfile(), self._report)
        self._names_sync = SharedSync(self._start_names_sync, self._names_synced)
        # After a failed sync of the directory, every further one fails too, until a crash.
        self._names_poisoned = False
        self._closed = False
        # `close` and `crash` increase this number, and so close the files that were opened before.
        self._session = 0

    # For programs

    def open(self, name: str, *, create: bool = False) -> SimFile:
        """Open a file. With `create`, a missing file is created. Raises `FileMissing`."""
        path = self._path(name, "open")
        self._device.check("open", path)
        inode = self._state.names.get(name)
        if inode is None:
            if not create:
                raise FileMissing(path, "open", errno.ENOENT)
            inode = self._state.create(name)
        session = self._session
        return SimFile(
            self._state, self._device, inode, name, path, lambda: self._session == session
        )

    def exists(self, name: str) -> bool:
        """Return True if the file exists."""
        self._path(name, "exists")
        return name in self._state.names

    def names(self) -> list[str]:
        """Return the names of all files, sorted."""
        self._must_be_open("names")
        return sorted(self._state.names)

    def remove(self, name: str) -> None:
        """Remove a file. Open handles remain usable. Raises `FileMissing`."""
        path = self._path(name, "remove")
        self._device.check("remove", path)
        self._state.rename(name, None, self._existing(name, path, "remove"))

    def rename(self, old: str, new: str) -> None:
        """Rename a file, and replace any file that has the new name. Raises `FileMissing`."""
        path = self._path(old, "rename")
        self._path(new, "rename")
        self._device.check("rename", path)
        self._state.rename(old, new, self._existing(old, path, "rename"))

    def sync_names(self) -> asyncio.Future[None]:
        """Wait until the names of all files are durable. Raises `SyncFailed`."""
        self._must_be_open("sync_names")
        if self._names_poisoned:
            reason = "an earlier sync of it failed"
            raise SyncFailed(self._directory, "sync_names", errno.EIO, reason)
        return self._names_sync.wait()

    def offload(self, work: Callable[[], T], *, background: bool = False) -> asyncio.Future[T]:
        """Run `work()` after a random delay of less than 10 virtual ms. The future gets its result
        or its error.
        """
        self._must_be_open("offload")
        loop = asyncio.get_running_loop()
        ended: asyncio.Future[T] = loop.create_future()
        # The work is done at the end of its time, which reveals data that changes in the meantime.
        loop.call_later(self._device.draw("work ms", 10) / 1_000, _finish_work, work, ended)
        return ended

    def close(self) -> None:
        """Close the disk and its files, without a sync."""
        self._closed = True
        self._session += 1

    # For tests and fault plans

    @property
    def profile(self) -> DiskProfile:
        """The speed and the faults of the disk. Can be changed at any time."""
        return self._device.profile

    @profile.setter
    def profile(self, profile: DiskProfile) -> None:
        self._device.profile = profile

    def reopen(self) -> SimDisk:
        """Make the disk usable again after `close`, for the next program on its node. Returns the
        disk.
        """
        self._closed = False
        return self

    def crash(self, *, torn: bool = False) -> None:
        """Crash the node of the disk: all files are closed, durable data stays, and unsynced
        changes are lost unless the profile lets some survive.

        With `torn`, the start of an unsynced write survives, with all earlier changes of the
        same file.
        """
        survivors = self._torn() if torn or self.profile.torn else {}
        survival = self.profile.survival

        def keep(change: Change) -> Change | None:
            if change.number in survivors:
                return survivors[change.number]
            return change if self._device.chance("survives", survival) else None

        lost = self._state.crash(keep, lambda _: self._device.chance("name survives", survival))
        self._session += 1
        self._device.abort()
        self._names_sync = SharedSync(self._start_names_sync, self._names_synced)
        self._names_poisoned = self._closed = False
        if lost:
            self._report("lost", f"unsynced changes: {lost}")

    def fail_next(self, verb: str, times: int = 1) -> None:
        """Make the next `times` uses of an operation fail, such as "sync" or "write". Raises
        `ConfigError` for an unknown operation.
        """
        self._device.fail_next(verb, times)

    def corrupt(self, name: str, offset: int, bit: int = 0) -> None:
        """Flip bit `bit` of the byte at `offset` of a file, permanently. Raises `FileMissing`."""
        path = self._path(name, "corrupt")
        self._existing(name, path, "corrupt").flip(offset, bit)
        self._report("corrupted", f"{path} at {offset}")

    def durable(self, name: str) -> bytes | None:
        """Return the content of a file that is certain to survive a crash. Returns None if the file
        itself may be gone.
        """
        inode = self._state.durable_names.get(checked_name(name))
        return None if inode is None else bytes(inode.durable)

    # Internal

    @property
    def _directory(self) -> str:
        return f"{self.node}:/"

    def _path(self, name: str, operation: str) -> str:
        self._must_be_open(operation)
        return f"{self._directory}{checked_name(name)}"

    def _must_be_open(self, operation: str) -> None:
        if self._closed:
            raise StorageClosed(self._directory, operation)

    def _existing(self, name: str, path: str, operation: str) -> Inode:
        inode = self._state.names.get(name)
        if inode is None:
            raise FileMissing(path, operation, errno.ENOENT)
        return inode

    def _start_names_sync(self, ended: Told) -> None:
        self._must_be_open("sync_names")
        state = self._state
        number = state.number  # the sync covers only the changes up to this one
        self._device.begin_sync(
            "sync_names", self._directory, lambda: state.settle_names(number), ended
        )

    def _names_synced(self, error: BaseException | None) -> None:
        if isinstance(error, SyncFailed):
            self._names_poisoned = True

    def _torn(self) -> dict[int, Change]:
        """Return the changes that survive when a write is torn, by number."""
        unsynced = self._state.unsynced()
        writes = [(inode, change) for inode, change in unsynced if isinstance(change, Write)]
        if not writes:
            return {}
        inode, torn = writes[self._device.draw("torn write", len(writes))]
        cut = self._device.draw("torn at", len(torn.data))
        self._report("torn", f"a write of {len(torn.data)} bytes after {cut}")
        survivors = {
            change.number: change
            for file, change in unsynced
            if file is inode and change.number < torn.number
        }
        survivors[torn.number] = Write(torn.number, torn.offset, torn.data[:cut])
        return survivors

    def _report(self, kind: str, text: str) -> None:
        if self._trace is not None:
            self._trace(kind, self.node, text)


def _finish_work[T](work: Callable[[], T], ended: asyncio.Future[T]) -> None:
    if ended.cancelled():
        return  # a real disk would still do the work in its thread, without any effect
    try:
        ended.set_result(work())
    except Exception as error:  # noqa: BLE001  # any error of `work`
        ended.set_exception(error)
