"""Large writes: with direct I/O, through the cache, or partly with each."""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from holon_actors.storage import os_disk as module
from holon_actors.storage.os_disk import ALIGNED, PIECE, DirectWriter
from tests.support.soak import runs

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
    except (AttributeError, OSError):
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
