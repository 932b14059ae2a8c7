"""Files are flushed outside of the event loop, and errors are reported."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import struct
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from holon_actors.storage import OsDisk, SyncFailed
from holon_actors.storage._fsync import Flusher, KernelFlusher, ThreadFlusher, flush, flusher_of

_SHUT_DOWN = 0x8004587D  # makes ext4 behave as on a dead device


@pytest.fixture(params=[flusher_of, ThreadFlusher])
async def flusher(request: pytest.FixtureRequest) -> Iterator[Flusher]:
    flusher = request.param(asyncio.get_running_loop())
    yield flusher
    flusher.close()


async def flushed(flusher: Flusher, fd: int, names: bool = False) -> int:
    end: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    flusher.begin(fd, names, end.set_result)
    assert not end.done(), "it is told in a later iteration"
    return await end


async def test_files_and_folders_are_flushed(flusher: Flusher, tmp_path: Path) -> None:
    file = os.open(tmp_path / "file", os.O_RDWR | os.O_CREAT)
    folder = os.open(tmp_path, os.O_RDONLY)
    try:
        os.write(file, b"x")
        assert await flushed(flusher, file) == 0
        assert await flushed(flusher, folder, names=True) == 0
        many = [flushed(flusher, file) for _ in range(300)]
        assert set(await asyncio.gather(*many)) == {0}
    finally:
        os.close(file)
        os.close(folder)


async def test_what_cannot_be_flushed_is_told_by_the_system_s_number(flusher: Flusher) -> None:
    one, other = os.pipe()
    os.close(other)
    try:
        assert await flushed(flusher, one) == errno.EINVAL
    finally:
        os.close(one)
    assert await flushed(flusher, one) == errno.EBADF


async def test_what_runs_when_it_is_closed_still_ends(flusher: Flusher, tmp_path: Path) -> None:
    file = os.open(tmp_path / "file", os.O_RDWR | os.O_CREAT)
    ends = [asyncio.ensure_future(flushed(flusher, file)) for _ in range(3)]
    await asyncio.sleep(0)
    flusher.close()
    assert await asyncio.gather(*ends) == [0, 0, 0]
    os.close(file)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux flushes by itself")
async def test_linux_needs_no_threads(tmp_path: Path) -> None:
    pytest.importorskip("caio.linux_aio", reason="there is none for this C library")
    assert isinstance(flusher_of(asyncio.get_running_loop()), KernelFlusher)


class _Refusing:
    """A kernel, or a version of caio, that refuses flushes in its own way."""

    def __init__(self, *_: object) -> None:
        raise SystemError(errno.EAGAIN, "Resource temporarily unavailable")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux flushes by itself")
async def test_threads_flush_when_the_kernel_has_no_queue_left(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    aio = pytest.importorskip("caio.linux_aio", reason="there is none for this C library")
    monkeypatch.setattr(aio, "Context", _Refusing)
    flusher = flusher_of(asyncio.get_running_loop())
    assert isinstance(flusher, ThreadFlusher)
    flusher.close()


@pytest.mark.parametrize("result", [-errno.EIO, 2**64 - errno.EIO])  # both are told for a long
async def test_an_error_is_known_whether_its_number_came_with_a_sign_or_not(result: int) -> None:
    pytest.importorskip("caio.linux_aio", reason="there is none for this C library")
    flusher = flusher_of(asyncio.get_running_loop())
    assert isinstance(flusher, KernelFlusher)
    told: list[int] = []
    flusher._running[0] = (None, told.append)  # type: ignore[assignment]
    flusher._ended(0, result)
    flusher._call_back()
    assert told == [errno.EIO]
    flusher.close()


async def test_who_raises_when_told_keeps_the_news_from_nobody() -> None:
    pytest.importorskip("caio.linux_aio", reason="there is none for this C library")
    flusher = flusher_of(asyncio.get_running_loop())
    assert isinstance(flusher, KernelFlusher)
    told: asyncio.Queue[int] = asyncio.Queue()

    def leave(_: int) -> None:
        raise SystemExit

    for number, ended in enumerate([leave, told.put_nowait]):
        flusher._running[number] = (None, ended)  # type: ignore[assignment]
        flusher._ended(number, 0)
    with pytest.raises(SystemExit):
        flusher._call_back()
    assert await told.get() == 0
    flusher.close()


@pytest.mark.parametrize(
    ("refusal", "plain", "ends_with"),
    [(errno.ENOTSUP, 1, 0), (errno.EIO, 0, errno.EIO)],
)
def test_a_file_system_without_macos_s_full_flush_gets_a_plain_one(
    monkeypatch: pytest.MonkeyPatch, refusal: int, plain: int, ends_with: int
) -> None:
    """Network file systems have no full flush."""
    flushed: list[int] = []

    def refuse(fd: int, command: int) -> None:
        raise OSError(refusal, "refused")

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", refuse)
    monkeypatch.setattr(os, "fsync", flushed.append)
    assert flush(7) == ends_with
    assert flushed == [7] * plain


@pytest.fixture
def dying(tmp_path: Path) -> Iterator[Path]:
    """A folder on a file system that can be made to fail, on an idle disk in memory."""
    idle = [d for d in Path("/sys/block").glob("zram*") if (d / "disksize").read_text() == "0\n"]
    if os.geteuid() != 0 or not idle:
        pytest.skip("takes root, and an idle disk in memory")
    device = idle[0]
    try:
        (device / "disksize").write_text("32M")
        for command in (
            ["mkfs.ext4", "-q", f"/dev/{device.name}"],
            ["mount", f"/dev/{device.name}", str(tmp_path)],
        ):
            if subprocess.run(command, check=False, capture_output=True).returncode:
                pytest.skip(f"{command[0]} does not work here")
        yield tmp_path
    finally:
        subprocess.run(["umount", str(tmp_path)], check=False, capture_output=True)
        (device / "reset").write_text("1")


@pytest.mark.system
async def test_a_device_that_dies_is_noticed_at_the_next_sync(dying: Path) -> None:
    disk = OsDisk(dying / "data")
    file = disk.open("log", create=True)
    file.append(b"x")
    await file.sync()
    file.append(b"y")
    folder = os.open(dying, os.O_RDONLY)
    fcntl.ioctl(folder, _SHUT_DOWN, struct.pack("I", 2))
    os.close(folder)
    with pytest.raises(SyncFailed) as caught:
        await file.sync()
    assert caught.value.errno == errno.EIO
    with pytest.raises(SyncFailed, match="earlier"):
        await file.sync()
    disk.close()
