"""Files of the operating system."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import pickle
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from holon_actors.distributed.consensus.storage import LogStore
from holon_actors.storage import (
    DiskFull,
    DiskLocked,
    OsDisk,
    StorageClosed,
    StorageError,
    SyncFailed,
    _fsync,
)
from holon_actors.storage import os_disk as module
from holon_actors.storage._fsync import ThreadFlusher
from holon_actors.storage.os_disk import ALIGNED, PIECE, DirectWriter, make_directory
from holon_actors.testing import eventually
from tests.storage.conformance import DiskSuite
from tests.support.soak import runs


@pytest.fixture
def disk(tmp_path: Path):
    disk = OsDisk(tmp_path / "data")
    yield disk
    disk.close()


class TestPromises(DiskSuite):
    pass


@pytest.fixture
def threaded(disk: OsDisk, monkeypatch: pytest.MonkeyPatch) -> OsDisk:
    """Syncs in threads that a test can control."""
    monkeypatch.setattr(module, "flusher_of", ThreadFlusher)
    return disk


class TestPromisesWithThreads(DiskSuite):
    @pytest.fixture
    def disk(self, threaded: OsDisk) -> OsDisk:
        return threaded


def open_files() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


async def test_nothing_stays_open(tmp_path: Path):
    before = open_files()
    for _ in range(3):
        disk = OsDisk(tmp_path, lock=True)
        file = disk.open("log", create=True)
        await file.sync()
        await disk.sync_names()
        syncs = [asyncio.ensure_future(file.sync()), asyncio.ensure_future(disk.sync_names())]
        syncs += [file.store(0, b"x"), file.store(1, b"y")]
        await asyncio.sleep(0)
        disk.close()
        await asyncio.gather(*syncs)
    assert open_files() == before


def test_files_and_folder_are_for_their_owner_alone(disk: OsDisk):
    disk.open("log", create=True)
    assert disk.folder.stat().st_mode & 0o777 == 0o700
    assert (disk.folder / "log").stat().st_mode & 0o777 == 0o600


def test_folders_and_hidden_files_are_not_files(disk: OsDisk):
    (disk.folder / "folder").mkdir()
    (disk.folder / ".hidden").touch()
    assert disk.names() == []
    assert not disk.exists("folder")
    with pytest.raises(StorageError, match="folder"):
        disk.open("folder")


def test_a_link_does_not_lead_out_of_the_folder(disk: OsDisk, tmp_path: Path):
    (tmp_path / "secret").write_bytes(b"secret")
    (disk.folder / "link").symlink_to(tmp_path / "secret")
    with pytest.raises(StorageError, match="link"):
        disk.open("link")


async def test_the_loop_goes_on_while_a_sync_waits(threaded: OsDisk, monkeypatch):
    gate = threading.Event()
    flushed_in: list[int] = []

    def flush(fd: int) -> None:
        flushed_in.append(threading.get_ident())
        assert gate.wait(30)

    monkeypatch.setattr(module.os, "fdatasync", flush)
    sync = asyncio.ensure_future(threaded.open("log", create=True).sync())
    for _ in range(10):
        await asyncio.sleep(0)
    assert not sync.done()
    gate.set()
    await sync
    assert flushed_in != [threading.get_ident()]


async def test_the_loop_goes_on_while_work_is_done(disk: OsDisk):
    gate = threading.Event()
    work = disk.offload(partial(gate.wait, 30))
    for _ in range(10):
        await asyncio.sleep(0)
    assert not work.done()
    gate.set()
    assert await work


async def test_those_who_come_while_a_sync_runs_share_the_next(threaded: OsDisk, monkeypatch):
    gate, begun = threading.Event(), threading.Event()
    count = []

    def flush(fd: int) -> None:
        count.append(fd)
        begun.set()
        assert gate.wait(30)

    monkeypatch.setattr(module.os, "fdatasync", flush)
    file = threaded.open("log", create=True)
    first = asyncio.ensure_future(file.sync())
    await asyncio.to_thread(begun.wait, 30)
    later = [asyncio.ensure_future(file.sync()) for _ in range(50)]
    await asyncio.sleep(0)
    gate.set()
    await asyncio.gather(first, *later)
    assert len(count) == 2


async def test_syncs_of_other_files_wait_for_one_store(disk: OsDisk, monkeypatch):
    gate, storing = threading.Event(), threading.Semaphore(0)
    stored = disk.open("large", create=True)
    flushed: list[int] = []

    def flush(fd: int) -> None:
        flushed.append(fd)
        if fd == stored._fd:
            storing.release()
            assert gate.wait(30)

    monkeypatch.setattr(module.os, "fdatasync", flush)
    stores = [stored.store(at, b"x") for at in range(9)]
    assert await asyncio.to_thread(storing.acquire, timeout=30)
    await disk.open("log", create=True).sync()
    assert flushed.count(stored._fd) == 1
    gate.set()
    await asyncio.gather(*stores)


async def test_of_many_stores_the_next_is_written_while_the_last_is_flushed(
    disk: OsDisk, monkeypatch
):
    """The device is busy with two stores then, and each store ends with a flush that follows it."""
    begun: list[int] = []
    ended: list[Callable[[int], None]] = []

    class Slow:
        """A flusher that ends no flush by itself."""

        def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
            self.loop = loop

        def begin(self, fd: int, names: bool, end: Callable[[int], None]) -> None:
            begun.append(fd)
            ended.append(end)

        def close(self) -> None:
            pass

    monkeypatch.setattr(module, "flusher_of", Slow)
    file, block = disk.open("large", create=True), bytes(ALIGNED)
    stores = [file.store(at * ALIGNED, block, keep=False) for at in range(5)]
    await asyncio.gather(*stores[:2])  # up to two: each is flushed before the next is written
    await eventually(lambda: file.size == 5 * ALIGNED)
    assert [store.done() for store in stores] == [True, True, False, False, False]
    while not stores[4].done():
        await eventually(lambda: bool(ended))
        ended.pop()(0)
        await asyncio.sleep(0)
    await asyncio.gather(*stores)
    assert len(begun) <= 3


async def test_of_many_stores_those_fail_that_were_not_flushed_when_the_file_was_closed(
    disk: OsDisk,
):
    file = disk.open("large", create=True)
    stores = [file.store(at * ALIGNED, bytes(ALIGNED), keep=False) for at in range(3)]
    file.close()
    ends = await asyncio.gather(*stores, return_exceptions=True)
    assert ends[:2] == [None, None]
    assert isinstance(ends[2], StorageClosed)


async def test_fetches_do_not_have_the_device_read_ahead(disk: OsDisk, monkeypatch):
    """Syncs of other files would wait for that."""
    if not hasattr(os, "posix_fadvise"):
        pytest.skip("the system takes no advice")
    advice: list[int] = []
    monkeypatch.setattr(module.os, "posix_fadvise", lambda fd, at, size, how: advice.append(how))
    file = disk.open("large", create=True)
    file.append(b"abc")
    assert await file.fetch(0, 3) == b"abc"
    assert advice == [os.POSIX_FADV_RANDOM]


def fail(fd: int) -> None:
    raise OSError(errno.EIO, "broken")


async def test_after_a_failed_sync_nothing_is_promised_any_more(threaded: OsDisk, monkeypatch):
    file, other = threaded.open("log", create=True), threaded.open("other", create=True)
    with monkeypatch.context() as patch:
        patch.setattr(module.os, "fdatasync", fail)
        with pytest.raises(SyncFailed, match="log") as caught:
            await file.sync()
    assert (caught.value.errno, caught.value.operation) == (errno.EIO, "sync")
    threaded.rename("log", "moved")
    for handle in (threaded.open("moved"), file):
        with pytest.raises(SyncFailed, match="earlier"):
            await handle.sync()
        assert handle.read(0, 1) == b""
        handle.close()
    await other.sync()
    threaded.remove("moved")
    # Some systems reuse the inode number of the old file.
    again = threaded.open("moved", create=True)
    await again.sync()


async def test_after_a_failed_store_nothing_is_promised_any_more(disk: OsDisk, monkeypatch):
    file = disk.open("log", create=True)
    with monkeypatch.context() as patch:
        patch.setattr(module.os, "fdatasync", fail)
        with pytest.raises(SyncFailed, match="log"):
            await file.store(0, b"x")
    with pytest.raises(SyncFailed, match="earlier"):
        file.store(0, b"x")
    with pytest.raises(SyncFailed, match="earlier"):
        await file.sync()


async def test_a_sync_that_waited_for_one_that_failed_fails_too(threaded: OsDisk, monkeypatch):
    gate, begun = threading.Event(), threading.Event()
    flushed: list[int] = []

    def flush(fd: int) -> None:
        flushed.append(fd)
        if len(flushed) == 1:  # a system reports an error once, and calls the next sync a success
            begun.set()
            assert gate.wait(30)
            fail(fd)

    monkeypatch.setattr(module.os, "fdatasync", flush)
    file = threaded.open("log", create=True)
    first = file.sync()
    assert await asyncio.to_thread(begun.wait, 30)
    second = file.sync()
    gate.set()
    for sync in (first, second):
        with pytest.raises(SyncFailed):
            await sync


class Endless:
    """Flushes for as long as its event loop lives."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop

    def begin(self, *_: object) -> None:
        pass


def test_a_sync_that_outlives_its_event_loop_has_failed(disk: OsDisk, monkeypatch):
    """Callers on the next loop would wait for the end of such a sync for ever."""
    file = disk.open("log", create=True)

    async def leave() -> None:
        file.sync()
        disk.sync_names()

    async def come_back() -> None:
        for sync in (file.sync, disk.sync_names):
            with pytest.raises(SyncFailed, match="earlier"):
                await asyncio.wait_for(sync(), 30)
        await disk.open("other", create=True).sync()

    with monkeypatch.context() as patch:
        patch.setattr(module, "flusher_of", Endless)
        asyncio.run(leave())
    asyncio.run(come_back())


@pytest.mark.parametrize("end", ["remove", "replace"])
async def test_what_was_poisoned_stays_so_without_a_name_and_its_successor_does_not(
    threaded: OsDisk, monkeypatch, end: str
):
    file = threaded.open("log", create=True)
    with monkeypatch.context() as patch:
        patch.setattr(module.os, "fdatasync", fail)
        with pytest.raises(SyncFailed):
            await file.sync()
    threaded.open("fresh", create=True).close()
    number = file.identity
    if end == "remove":
        threaded.remove("log")
    else:
        threaded.rename("fresh", "log")
    with pytest.raises(SyncFailed, match="earlier"):
        await file.sync()
    file.close()
    successor = threaded.open("log", create=True)
    successor.identity = number  # some systems reuse inode numbers
    await successor.sync()
    threaded.rename("log", "log")
    await successor.sync()


@pytest.mark.parametrize("verb", ["sync", "store"])
async def test_what_is_poisoned_when_it_has_no_name_any_more_leaves_nothing_to_its_successor(
    threaded: OsDisk, monkeypatch, verb: str
):
    file, other = threaded.open("log", create=True), threaded.open("log")
    with monkeypatch.context() as patch:
        patch.setattr(module.os, "fdatasync", fail)
        ending = file.sync() if verb == "sync" else file.store(0, b"x")
        threaded.remove("log")
        file.close()
        with pytest.raises(SyncFailed):
            await ending
    with pytest.raises(SyncFailed, match="earlier"):
        await other.sync()
    other.close()
    successor = threaded.open("log", create=True)
    successor.identity = file.identity  # some systems reuse inode numbers
    await successor.sync()


async def test_a_failed_sync_of_the_names_stays_failed(threaded: OsDisk, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(module.os, "fsync", fail)
        with pytest.raises(SyncFailed):
            await threaded.sync_names()
    with pytest.raises(SyncFailed, match="earlier"):
        await threaded.sync_names()


def test_a_full_disk_is_told_apart_and_short_writes_are_gone_on_with(disk: OsDisk, monkeypatch):
    written: list[int] = []
    write = os.pwrite

    def short(fd: int, data: memoryview, offset: int) -> int:
        if len(written) == 3:
            raise OSError(errno.ENOSPC, "full")
        written.append(write(fd, data[:2], offset))
        return written[-1]

    monkeypatch.setattr(module.os, "pwrite", short)
    file = disk.open("log", create=True)
    with pytest.raises(DiskFull, match="log"):
        file.append(b"abcdefgh")
    assert file.read(0, 99) == b"abcdef"


async def test_who_stores_is_told_of_a_full_disk(disk: OsDisk, monkeypatch):
    def full(fd: int, data: memoryview, offset: int) -> int:
        raise OSError(errno.ENOSPC, "full")

    file = disk.open("log", create=True)
    with monkeypatch.context() as patch:
        patch.setattr(module.os, "pwrite", full)
        with pytest.raises(DiskFull, match="log"):
            await file.store(0, b"abc")
    await file.store(0, b"abc")  # there is room again


def test_short_reads_are_gone_on_with(disk: OsDisk, monkeypatch):
    file = disk.open("log", create=True)
    file.append(b"abcdefgh")
    read = os.pread
    monkeypatch.setattr(module.os, "pread", lambda fd, size, at: read(fd, min(size, 3), at))
    assert file.read(0, 99) == b"abcdefgh"
    assert file.read(1, 5) == b"bcdef"
    assert file.read(2, 3) == b"cde"


def test_a_locked_folder_is_for_one(tmp_path: Path):
    first = OsDisk(tmp_path, lock=True)
    with pytest.raises(DiskLocked, match="in use"):
        OsDisk(tmp_path, lock=True)
    assert first.names() == []
    first.close()
    OsDisk(tmp_path, lock=True).close()


def test_a_disk_stays_in_its_folder_when_the_program_goes_to_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.chdir(tmp_path)
    disk = OsDisk("data")
    monkeypatch.chdir("/")
    disk.open("log", create=True)
    assert disk.names() == ["log"]
    assert (tmp_path / "data" / "log").exists()
    disk.close()


def test_a_file_is_no_folder(tmp_path: Path):
    (tmp_path / "file").touch()
    with pytest.raises(StorageError, match="Not a directory"):
        OsDisk(tmp_path / "file")


@pytest.mark.system
def test_the_lock_of_a_killed_process_is_free(tmp_path: Path):
    code = (
        "import sys, os\n"
        "from holon_actors.storage import OsDisk\n"
        "disk = OsDisk(sys.argv[1], lock=True)\n"
        "print('locked', flush=True)\n"
        "sys.stdin.read()\n"
    )
    holder = subprocess.Popen(
        [sys.executable, "-c", code, str(tmp_path)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        cwd=Path(__file__).parents[2],
    )
    with holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"locked\n"
        with pytest.raises(DiskLocked):
            OsDisk(tmp_path, lock=True)
        holder.kill()
        holder.wait()
    OsDisk(tmp_path, lock=True).close()


def test_a_folder_that_cannot_be_made_is_an_error_of_ours(tmp_path: Path):
    (tmp_path / "file").touch()
    with pytest.raises(StorageError, match="file"):
        OsDisk(tmp_path / "file")


def test_errors_can_be_pickled_with_what_they_say():
    error = SyncFailed("/data/log", "sync", errno.EIO, "broken")
    copy = pickle.loads(pickle.dumps(error))
    assert type(copy) is SyncFailed
    assert str(copy) == str(error) == "sync '/data/log': broken"
    assert (copy.path, copy.operation, copy.errno) == ("/data/log", "sync", errno.EIO)


# --- direct io ---


SIZES = st.one_of(
    st.integers(0, 3 * ALIGNED),
    st.integers(-1, 1).map(lambda more: 2 * PIECE + more * ALIGNED),
    st.integers(-1, 1).map(lambda more: PIECE + more),
)
DIRECT = getattr(os, "O_DIRECT", 0)  # 0: not on macOS
write = os.pwrite


@pytest.fixture
def fd(tmp_path: Path) -> Iterator[int]:
    fd = os.open(tmp_path / "file", os.O_RDWR | os.O_CREAT)
    yield fd
    os.close(fd)


def is_direct(fd: int) -> bool:
    return bool(fcntl.fcntl(fd, fcntl.F_GETFL) & DIRECT)


@pytest.fixture
def ways(tmp_path: Path, monkeypatch) -> list[tuple[bool, int]]:
    """Return the writes: whether each used direct I/O, and its size. Skips if direct I/O is not
    available.
    """
    try:
        os.close(os.open(tmp_path / "probe", os.O_WRONLY | os.O_CREAT | os.O_DIRECT))
    except AttributeError, OSError:
        pytest.skip("this file system has no way past the cache")
    ways: list[tuple[bool, int]] = []

    def pwrite(fd: int, data: memoryview, offset: int) -> int:
        ways.append((is_direct(fd), len(data)))
        return write(fd, data, offset)

    monkeypatch.setattr(module.os, "pwrite", pwrite)
    return ways


def stored(writer: DirectWriter, fd: int, offset: int, data: bytes, keep: bool = False) -> bytes:
    assert writer.store(fd, offset, memoryview(data), keep=keep) == 0
    return os.pread(fd, len(data), offset)


@pytest.mark.slow
@settings(
    max_examples=runs(100, quick=20),
    suppress_health_check=[HealthCheck.function_scoped_fixture],
    deadline=None,
)
@given(
    stores=st.lists(
        st.tuples(st.integers(0, 4) | st.sampled_from([ALIGNED, PIECE]), SIZES, st.booleans()),
        max_size=4,
    )
)
def test_a_file_has_what_was_stored_whichever_way_it_went(fd: int, stores):
    os.ftruncate(fd, 0)
    writer, expected = DirectWriter(), bytearray()
    for number, (offset, size, keep) in enumerate(stores, 1):
        data = os.urandom(min(size, 64)).ljust(size, bytes([number]))
        expected.extend(bytes(max(0, offset + size - len(expected)) if size else 0))
        expected[offset : offset + size] = data
        assert stored(writer, fd, offset, data, keep) == data
    assert os.pread(fd, len(expected) + 1, 0) == expected


def test_what_is_not_kept_goes_past_the_cache_but_for_its_end(fd: int, ways):
    data = os.urandom(PIECE + ALIGNED + 5)
    assert stored(DirectWriter(), fd, 0, data) == data
    assert ways == [(True, PIECE), (True, ALIGNED), (False, 5)]


@pytest.mark.parametrize(("offset", "keep"), [(0, True), (1, False)])
def test_what_is_kept_or_lies_across_blocks_goes_through_the_cache(
    fd: int, ways, offset: int, keep: bool
):
    stored(DirectWriter(), fd, offset, bytes(PIECE + 1), keep)
    assert ways == [(False, PIECE), (False, 1)]


def test_a_write_past_the_cache_that_ends_early_is_gone_on_with(fd: int, monkeypatch, ways):
    def short(fd: int, data: memoryview, offset: int) -> int:
        return write(fd, data[:ALIGNED] if is_direct(fd) else data[:1_000], offset) - is_direct(fd)

    monkeypatch.setattr(module.os, "pwrite", short)
    data = os.urandom(3 * ALIGNED)
    assert stored(DirectWriter(), fd, 0, data) == data


@pytest.mark.parametrize("call", ["open", "pwrite"])
def test_where_there_is_no_way_past_the_cache_it_is_told_to_let_go(fd: int, monkeypatch, call: str):
    real = getattr(os, call)

    def none(first, second, *rest):
        direct = second & DIRECT if call == "open" else is_direct(first)
        if direct:
            raise OSError(errno.EINVAL, "not here")
        return real(first, second, *rest)

    let_go: list[tuple[int, int]] = []
    monkeypatch.setattr(module.os, call, none)
    monkeypatch.setattr(
        module.os, "posix_fadvise", lambda fd, at, size, _: let_go.append((at, size))
    )
    data = os.urandom(PIECE + 1)
    assert stored(DirectWriter(), fd, 0, data) == data
    assert let_go == [(0, PIECE), (PIECE, 1)]


@pytest.mark.parametrize("keep", [True, False])
def test_the_number_of_a_failed_flush_is_told(fd: int, monkeypatch, keep: bool):
    monkeypatch.setattr(module, "flush", lambda _: errno.EIO)
    assert DirectWriter().store(fd, 0, memoryview(bytes(2 * PIECE)), keep=keep) == errno.EIO


def test_what_is_flushed_by_somebody_else_is_only_written(fd: int, monkeypatch, ways):
    monkeypatch.setattr(module, "flush", lambda _: errno.EIO)
    assert DirectWriter().store(fd, 0, memoryview(bytes(PIECE)), keep=False, flushes=False) == 0
    assert ways == [(True, PIECE)]


@pytest.mark.parametrize("keep", [True, False])
def test_what_cannot_be_written_raises(fd: int, monkeypatch, keep: bool):
    def full(*_: object) -> int:
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(module.os, "pwrite", full)
    with pytest.raises(OSError, match="full"):
        DirectWriter().store(fd, 0, memoryview(bytes(PIECE)), keep=keep)


@pytest.mark.parametrize("missing", [True, False])
def test_a_system_that_takes_no_advice_stores_all_the_same(
    fd: int, monkeypatch: pytest.MonkeyPatch, missing: bool
) -> None:
    def refused(*_: int) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.delattr(os, "O_DIRECT", raising=False)
    monkeypatch.setattr(os, "posix_fadvise", refused, raising=False)
    if missing:
        monkeypatch.delattr(os, "posix_fadvise")
    data = bytes(range(256)) * 64
    assert DirectWriter().store(fd, 0, memoryview(data), keep=False) == 0
    assert os.pread(fd, len(data), 0) == data


# --- new folders ---


class Device:
    """Knows which folders were synced. `crash` removes all below `root` whose name was not."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.synced: dict[int, set[str]] = {}  # the names in each folder at its last sync
        self.fails = False

    def flush(self, fd: int, names: bool = False) -> int:
        if names:
            if self.fails:
                return 5
            self.synced[os.fstat(fd).st_ino] = set(os.listdir(fd))
        return 0

    def crash(self) -> None:
        for folder, folders, files in os.walk(self.root):
            durable = self.synced.get(Path(folder).stat().st_ino, set())
            for name in {*folders, *files} - durable:
                path = Path(folder, name)
                shutil.rmtree(path) if path.is_dir() else path.unlink()
            folders[:] = [name for name in folders if name in durable]


@pytest.fixture
def device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Device:
    device = Device(tmp_path)
    monkeypatch.setattr(_fsync, "flush", device.flush)
    monkeypatch.setattr("holon_actors.storage.os_disk.flusher_of", _fsync.ThreadFlusher)
    return device


async def test_a_log_in_a_new_folder_of_a_new_folder_survives_a_crash(device: Device) -> None:
    folder = device.root / "new" / "newer" / "newest"
    disk = OsDisk(folder)
    store = await LogStore.open(disk, "a")
    store.log("orders").found(3, 7)
    await store.log("orders").sync()
    device.crash()
    disk.close()

    disk = OsDisk(folder)
    assert (await LogStore.open(disk, "a")).groups == ("orders",)
    disk.close()


async def test_a_folder_whose_parent_cannot_be_synced_promises_nothing(device: Device) -> None:
    disk = OsDisk(device.root / "new")
    device.fails = True
    with pytest.raises(SyncFailed):
        await disk.sync_names()
    disk.close()


async def test_folders_that_were_there_are_not_synced(device: Device) -> None:
    disk = OsDisk(device.root)
    await disk.sync_names()
    disk.close()
    assert list(device.synced) == [device.root.stat().st_ino]


def test_the_folders_to_sync_are_those_that_have_a_new_one_in_them(tmp_path: Path) -> None:
    assert make_directory(tmp_path / "a" / "b") == [tmp_path / "a", tmp_path]
    assert make_directory(tmp_path / "a" / "b") == []
    assert (tmp_path / "a" / "b").stat().st_mode & 0o777 == 0o700


async def test_a_folder_in_one_that_forbids_reading_can_be_used(tmp_path: Path) -> None:
    parent = tmp_path / "parent"
    parent.mkdir(mode=0o300)
    disk = OsDisk(parent / "new")
    await disk.sync_names()
    disk.close()
    parent.chmod(0o700)
