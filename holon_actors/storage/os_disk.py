"""A directory of the operating system as a `Disk`.

Reads and writes go to the system's cache, on the caller's thread. Syncs wait for the device outside
of the event loop. A *store* is a large durable write (`File.store`), and a *fetch* is a read in the
background (`File.fetch`). Each of the two kinds has a thread of its own.

A file is *poisoned* once a sync of it has failed. The system may then have dropped its changes and
would call the next sync a success, so all later syncs of the file raise `SyncFailed`.
"""

import asyncio
import errno
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from mmap import mmap
from pathlib import Path
from typing import Any, TypeAlias, TypeVar

from holon_actors.storage._fsync import Flusher, flush, flusher_of
from holon_actors.storage.background import background_thread, end_of, run_in_thread
from holon_actors.storage.disk import Buffer, check_range, checked_name
from holon_actors.storage.errors import (
    DiskLocked,
    FileMissing,
    StorageClosed,
    StorageError,
    SyncFailed,
    storage_error,
)
from holon_actors.storage.group_commit import SharedSync, Told, conclude
from holon_actors.typed_values.setting_checks import require_posix
from holon_actors.util.forks import register_at_fork
from holon_actors.util.posix import IS_POSIX

if IS_POSIX:  # Elsewhere no `OsDisk` can be made.
    import fcntl

# The bytes of one write to the device. Syncs of other files have to wait for such a write.
PIECE = 1 << 20
# No usual device or file system needs direct I/O to be aligned to more bytes than this.
ALIGNED = 4_096

# The name of the lock file. `checked_name` allows no such name, so no other file can have it.
_LOCK = ".lock"
_FILE_MODE = 0o600

_DIRECTORY_MODE = 0o700

# Starts the sync of an open directory.
_Sync: TypeAlias = Callable[[int, Told], None]

T = TypeVar("T")

# A store is normally flushed before the next one is written. If a file already has this many stores
# and fetches running, its caller is evidently in a hurry, and a new store is flushed separately,
# while the next one is written. That is not the default, because such overlapping writes delay the
# syncs of other files.
_OVERLAPPING_FROM = 2


class DirectWriter:
    """Writes large amounts of data durably, for one thread at a time.

    Data that will not be read soon is written with direct I/O (`O_DIRECT`), past the system's page
    cache: finding memory for the cache takes several times as long as writing to a fast device.
    Where direct I/O is not available, the data goes through the cache, which is then advised to
    drop it.
    """

    def __init__(self) -> None:
        self._buffer: mmap | None = None  # page-aligned, as direct I/O requires

    def store(
        self, fd: int, offset: int, data: memoryview, *, keep: bool, flushes: bool = True
    ) -> int:
        """Write bytes at an offset of a file. Returns 0 once the bytes are durable, or the `errno`
        of a failed flush. With `flushes=False` the caller flushes afterwards, and the data may not
        be durable before. `keep` leaves the data in the page cache. Raises `OSError` if a write
        fails.
        """
        if not keep:
            written = self._write_direct(fd, offset, data)
            if written == len(data):
                # The flush is still needed: the device may have a cache, and the file's size is
                # new.
                return flush(fd) if flushes else 0
            offset += written
            data = data[written:]
        for start in range(0, len(data), PIECE):
            piece = data[start : start + PIECE]
            write(fd, offset + start, piece)
            error_number = flush(fd)
            if error_number:
                return error_number
            if not keep:
                advise(fd, offset + start, len(piece), "POSIX_FADV_DONTNEED")
        return 0

    def _write_direct(self, fd: int, offset: int, data: memoryview) -> int:
        """Write as much as possible with direct I/O. Returns the number of bytes written. The
        caller writes the rest through the cache, and gets the error there if the device fails.
        """
        if offset % ALIGNED or len(data) < ALIGNED or not hasattr(os, "O_DIRECT"):
            return 0
        if self._buffer is None:
            self._buffer = mmap(-1, PIECE)
        done = 0
        try:
            direct = os.open(f"/proc/self/fd/{fd}", os.O_WRONLY | os.O_CLOEXEC | os.O_DIRECT)
            try:
                while len(data) - done >= ALIGNED and not done % ALIGNED:
                    size = min(PIECE, len(data) - done) // ALIGNED * ALIGNED
                    self._buffer[:size] = data[done : done + size]
                    done += os.pwrite(direct, memoryview(self._buffer)[:size], offset + done)
            finally:
                os.close(direct)
        except OSError:
            pass  # direct I/O is not supported here, or the device is broken or full
        return done


def advise(fd: int, offset: int, size: int, advice: str) -> None:
    """Tell the system how a part of a file is used. Ignored where that is not possible: macOS has
    no such call, and containers may reject it.
    """
    with suppress(AttributeError, OSError):
        os.posix_fadvise(fd, offset, size, getattr(os, advice))


def write(fd: int, offset: int, data: memoryview) -> None:
    """Write all data to the system's cache. Raises `OSError`."""
    while data:
        done = os.pwrite(fd, data, offset)
        data = data[done:]
        offset += done


class DirectoryLock:
    """The lock of a directory, until `release` is called or this process ends. Raises `DiskLocked`
    if the directory is locked already, and `OSError`.

    The lock (`flock`) belongs to the open file, and a fork has the same open file. It would stay
    locked for as long as the fork lives, even after this process was killed. So each forked process
    closes its copy at once. Programs that are started never get one, as `exec` closes the file.

    A record lock (`fcntl`) is not passed on to forks, but would not keep out another disk of the
    same process, nor a process that uses `flock`, as older versions do.
    """

    def __init__(self, folder: Path) -> None:
        fd = os.open(folder / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, _FILE_MODE)
        self._fd: int | None = fd
        # The lock is registered before it is taken, because another thread may fork at any time.
        _held.add(self)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            self.leave()
            if error.errno != errno.EWOULDBLOCK:
                raise
            reason = "the directory is in use by another process, or another disk in this process"
            raise DiskLocked(str(folder), "lock", errno.EAGAIN, reason) from None

    def release(self) -> None:
        """Unlock the directory."""
        if self._fd is not None:
            # Unlock explicitly, because closing is not enough if some fork has kept a copy.
            fcntl.flock(self._fd, fcntl.LOCK_UN)
            self.leave()

    def leave(self) -> None:
        """Close the file of this process only."""
        _held.discard(self)
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None


# The locks that this process holds, so that a forked child can close its copies of them.
_held: set[DirectoryLock] = set()


def _leave_all() -> None:
    for lock in tuple(_held):
        lock.leave()


register_at_fork(after_in_child=_leave_all)


def make_directory(folder: Path) -> list[Path]:
    """Create a directory and its missing parents. Raises `OSError`, but not if there is a file in
    place of the directory.

    A new directory survives a crash only after a sync of the one that it is in. Returns the
    directories that need such a sync.
    """
    missing = []
    for path in (folder, *folder.parents):
        if path.exists():
            break
        missing.append(path)
    for path in reversed(missing):
        with suppress(FileExistsError):  # another process was faster, or it is a file
            path.mkdir(mode=_DIRECTORY_MODE if path is folder else 0o777)
    return [path.parent for path in missing]


def sync_all(folders: list[Path], last: int, sync: _Sync, told: Told) -> None:
    """Sync some directories, and the open directory `last`. `told` is called once all syncs have
    ended, with the first error if there is one. Raises `OSError` if a directory cannot be opened.
    """
    opened: list[int] = []
    with ExitStack() as stack:
        for directory in folders:
            # A directory may allow new names but forbid reading, and then cannot be synced.
            with suppress(PermissionError):
                opened.append(os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC))
                stack.callback(os.close, opened[-1])
        open_directories = stack.pop_all()
    errors: list[BaseException | None] = []

    def ended(error: BaseException | None) -> None:
        errors.append(error)
        if len(errors) > len(opened):
            open_directories.close()
            first_error = next((failure for failure in errors if failure is not None), None)
            told(first_error)

    for fd in (*opened, last):
        sync(fd, ended)


class OsDisk:
    """A `Disk` in a real directory. See `Disk` for its methods. A missing directory is created,
    with its parents; after the first `sync_names` they survive a crash.

    With `lock`, the directory is locked against other `OsDisk` objects that use `lock`, until
    `close` is called or this process exits, even if it has forked children. Raises `DiskLocked` if
    the directory is already locked, and `StorageError`.

    Example:
        from contextlib import closing
        from holon_actors.storage import OsDisk

        with closing(OsDisk("data")) as disk:
            journal = disk.open("journal", create=True)
            journal.append(b"paid")
            await journal.sync()  # the content now survives a crash
            await disk.sync_names()  # and so does the new file's name
            assert journal.read(0, 4) == b"paid"
    """

    def __init__(self, folder: str | Path, *, lock: bool = False) -> None:
        require_posix("Raft's disk")
        with _storage_errors(str(folder), "open"):  # the current directory may have been removed
            self.folder = Path(folder).absolute()  # the program may go to another directory
        self._closed = False
        self._files: dict[OsFile, None] = {}  # the open files, as an ordered set
        # The `_identity` of each poisoned file.
        self._poisoned: set[tuple[int, int]] = set()
        self._flusher: Flusher | None = None
        self._store_thread = background_thread("holon-store")
        # One thread, so fetches end in their order.
        self._fetch_thread = background_thread("holon-fetch")
        self._background_thread = background_thread("holon-background")
        self._work_thread = ThreadPoolExecutor(1, thread_name_prefix="holon-work")
        self._writer = DirectWriter()
        # The syncs of the directory.
        self._names = SharedSync(self._start_names_sync, self._names_synced)
        with _storage_errors(str(self.folder), "open"):
            # The parents of new directories, which the first `sync_names` has to sync too.
            self._changed = make_directory(self.folder)
            self._directory_fd = os.open(self.folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        self._lock: DirectoryLock | None = None
        if lock:
            try:
                with _storage_errors(str(self.folder), "lock"):
                    self._lock = DirectoryLock(self.folder)
            except OSError:
                os.close(self._directory_fd)
                raise

    def open(self, name: str, *, create: bool = False) -> OsFile:
        path = self._path(name, "open")
        flags = os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW
        if create:
            flags |= os.O_CREAT
        with _storage_errors(str(path), "open"):
            file = OsFile(self, name, os.open(path, flags, _FILE_MODE))
        self._files[file] = None
        return file

    def exists(self, name: str) -> bool:
        return self._path(name, "exists").is_file()

    def names(self) -> list[str]:
        self._check_open("names")
        with _storage_errors(str(self.folder), "names"), os.scandir(self.folder) as entries:
            return sorted(
                entry.name
                for entry in entries
                if entry.is_file() and not entry.name.startswith(".")
            )

    def remove(self, name: str) -> None:
        path = self._path(name, "remove")
        with _storage_errors(str(path), "remove"):
            gone = _identity(path.lstat())
            path.unlink()
        self._unlinked(gone)

    def rename(self, old: str, new: str) -> None:
        source = self._path(old, "rename")
        target = self._path(new, "rename")
        with _storage_errors(str(source), "rename"):
            gone = _identity(target.lstat()) if target.exists() else None
            source.replace(target)
        if gone is not None and old != new:
            self._unlinked(gone)

    def sync_names(self) -> asyncio.Future[None]:
        self._check_open("sync_names")
        if self._names.lost or _identity(os.fstat(self._directory_fd)) in self._poisoned:
            raise _poisoned(str(self.folder), "sync_names")
        return self._names.wait()

    def offload(self, work: Callable[[], T], *, background: bool = False) -> asyncio.Future[T]:
        self._check_open("offload")
        threads = self._background_thread if background else self._work_thread
        return end_of(run_in_thread(threads, work))

    def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        for file in list(self._files):
            file.close()
        if self._flusher is not None:
            self._flusher.close()
        for threads in (
            self._store_thread,
            self._fetch_thread,
            self._background_thread,
            self._work_thread,
        ):
            threads.shutdown(wait=False)
        if self._lock is not None:
            self._lock.release()
        if not self._names.busy:
            os.close(self._directory_fd)

    # --- internals ---

    def _check_open(self, operation: str) -> None:
        if self._closed:
            raise StorageClosed(str(self.folder), operation)

    def _path(self, name: str, operation: str) -> Path:
        self._check_open(operation)
        return self.folder / checked_name(name)

    def _unlinked(self, gone: tuple[int, int]) -> None:
        """Handle the removal of the last name of the file with the identity `gone`.

        Its inode number may be given to a new file, which must not count as poisoned. So the mark
        moves from the disk's set to the `OsFile` objects that still have the old file open.
        """
        if gone in self._poisoned:
            self._poisoned.discard(gone)
            for file in self._files:
                if file.identity == gone:
                    file.poisoned = True

    def _start_names_sync(self, ended: Told) -> None:
        self._check_open("sync_names")
        with _storage_errors(str(self.folder), "sync_names"):
            sync = partial(self._flush, str(self.folder), "sync_names")
            sync_all(self._changed, self._directory_fd, sync, ended)

    def _names_synced(self, error: BaseException | None) -> None:
        if error is not None:
            self._poisoned.add(_identity(os.fstat(self._directory_fd)))
        else:
            self._changed = []
        if self._closed:
            os.close(self._directory_fd)

    def _flush(self, path: str, operation: str, fd: int, ended: Told) -> None:
        loop = asyncio.get_running_loop()
        if self._flusher is None or self._flusher.loop is not loop:
            self._flusher = flusher_of(loop)
        on_flushed = partial(_report_flushed, path, operation, ended)
        self._flusher.begin(fd, operation == "sync_names", on_flushed)


class OsFile:
    """An open file of an `OsDisk`."""

    def __init__(self, disk: OsDisk, name: str, fd: int) -> None:
        self.name = name
        self._disk = disk
        self._fd = fd
        self._closed = False
        self._path = str(disk.folder / name)
        self.identity = _identity(os.fstat(fd))
        self.poisoned = False  # set only for a removed file: see `OsDisk._unlinked`
        self._sync = SharedSync(self._start_sync, self._synced)
        self._jobs = 0  # stores and fetches that have not ended

    @property
    def size(self) -> int:
        with self._operation("size"):
            return os.fstat(self._fd).st_size

    def read(self, offset: int, size: int) -> bytes:
        check_range(offset, size)
        with self._operation("read"):
            return _read(self._fd, offset, size)

    def write(self, offset: int, data: Buffer) -> None:
        check_range(offset, 0)
        if self._closed:
            raise StorageClosed(self._path, "write")
        # This does what `_operation` does, whose context manager would take longer than the write.
        try:
            write(self._fd, offset, memoryview(data).cast("B"))
        except OSError as error:
            raise storage_error(self._path, "write", error) from error

    def append(self, data: Buffer) -> int:
        offset = self.size
        self.write(offset, data)
        return offset

    def truncate(self, size: int) -> None:
        check_range(0, size)
        with self._operation("truncate"):
            os.ftruncate(self._fd, size)

    def sync(self) -> asyncio.Future[None]:
        self._check_usable("sync")
        return self._sync.wait()

    def sync_then(self, told: Told) -> None:
        self._check_usable("sync")
        self._sync.then(told)

    def store(self, offset: int, data: Buffer, *, keep: bool = True) -> asyncio.Future[None]:
        check_range(offset, 0)
        with self._operation("store"):
            self._check_usable("store")
            # Whether the store's thread also flushes the data. Otherwise a sync follows the store.
            flushes = self._jobs < _OVERLAPPING_FROM
            writer = self._disk._writer
            work = partial(_store, writer, self._fd, self._path, offset, data, keep, flushes)
            job = self._run_in_thread(self._disk._store_thread, work)
        return job if flushes else self._followed_by_sync(job)

    def fetch(self, offset: int, size: int) -> asyncio.Future[bytes]:
        check_range(offset, size)
        with self._operation("fetch"):
            work = partial(_fetch, self._fd, self._path, offset, size)
            return self._run_in_thread(self._disk._fetch_thread, work)

    def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        self._disk._files.pop(self, None)
        self._close_if_unused()

    def _run_in_thread(
        self, threads: ThreadPoolExecutor, work: Callable[[], T]
    ) -> asyncio.Future[T]:
        """Run work in a thread. The descriptor stays open until the work has ended, even if the
        caller stops waiting.
        """
        job = run_in_thread(threads, work)
        self._jobs += 1
        job.add_done_callback(self._job_ended)
        return end_of(job)

    def _followed_by_sync(self, job: asyncio.Future[None]) -> asyncio.Future[None]:
        """Return a future for the end of a job and of a sync that starts after it."""
        end: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        job.add_done_callback(partial(self._sync_after, end))
        return end

    def _sync_after(self, end: asyncio.Future[None], job: asyncio.Future[None]) -> None:
        error = job.exception()
        if error is None:
            try:
                self.sync_then(partial(conclude, end))
                return
            except (StorageClosed, StorageError) as refused:
                # The file is closed, or an earlier sync has failed.
                error = refused
        conclude(end, error)

    def _close_if_unused(self) -> None:
        """Close the descriptor if the file is closed and no work uses it any more."""
        if self._closed and not self._jobs and not self._sync.busy:
            os.close(self._fd)

    def _check_usable(self, operation: str) -> None:
        if self._closed:
            raise StorageClosed(self._path, operation)
        if self.poisoned or self._sync.lost or self.identity in self._disk._poisoned:
            raise _poisoned(self._path, operation)

    @contextmanager
    def _operation(self, operation: str) -> Iterator[None]:
        if self._closed:
            raise StorageClosed(self._path, operation)
        with _storage_errors(self._path, operation):
            yield

    def _start_sync(self, ended: Told) -> None:
        if self._closed:
            raise StorageClosed(self._path, "sync")
        self._disk._flush(self._path, "sync", self._fd, ended)

    def _synced(self, error: BaseException | None) -> None:
        if error is not None:
            self._poison()
        self._close_if_unused()

    def _job_ended(self, job: asyncio.Future[Any]) -> None:
        self._jobs -= 1
        if isinstance(job.exception(), SyncFailed):
            self._poison()
        self._close_if_unused()

    def _poison(self) -> None:
        """Mark the file: after a failed sync its durable content is unknown."""
        self._disk._poisoned.add(self.identity)
        with suppress(OSError):  # a network file system may have forgotten the file
            if not os.fstat(self._fd).st_nlink:
                self._disk._unlinked(self.identity)


@contextmanager
def _storage_errors(path: str, operation: str) -> Iterator[None]:
    """Raise the system's errors as `StorageError`, with the path and the operation."""
    try:
        yield
    except SyncFailed, DiskLocked, FileMissing:
        raise
    except OSError as error:
        raise storage_error(path, operation, error) from error


def _identity(stat: os.stat_result) -> tuple[int, int]:
    # The same under any name of the file, and for every process that has it open.
    return stat.st_dev, stat.st_ino


def _poisoned(path: str, operation: str) -> SyncFailed:
    return SyncFailed(path, operation, errno.EIO, "an earlier sync failed")


def _report_flushed(path: str, operation: str, ended: Told, number: int) -> None:
    ended(SyncFailed(path, operation, number) if number else None)


def _read(fd: int, offset: int, size: int) -> bytes:
    data = os.pread(fd, size, offset)
    if not data or len(data) == size:
        return data
    parts = [data]  # a read may return less than there is
    while data and size > len(data):
        offset += len(data)
        size -= len(data)
        data = os.pread(fd, size, offset)
        parts.append(data)
    return b"".join(parts)


def _fetch(fd: int, path: str, offset: int, size: int) -> bytes:
    with _storage_errors(path, "fetch"):
        # Without this the system reads megabytes ahead, and syncs of other files have to wait.
        advise(fd, 0, 0, "POSIX_FADV_RANDOM")
        return _read(fd, offset, size)


def _store(
    writer: DirectWriter, fd: int, path: str, offset: int, data: Buffer, keep: bool, flushes: bool
) -> None:
    with _storage_errors(path, "store"):
        error_number = writer.store(
            fd, offset, memoryview(data).cast("B"), keep=keep, flushes=flushes
        )
    if error_number:
        raise SyncFailed(path, "sync", error_number)
