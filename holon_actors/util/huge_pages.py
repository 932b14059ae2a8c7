"""Memory for buffers of many megabytes, in huge pages where Linux offers them.

Copying 100 MB into fresh memory costs less than the 24,000 page faults of that memory. Huge pages
need 50. numpy asks for them too, but `bytes`, `bytearray` and `BytesIO` do not. The memory here is
private, like theirs, so a forked process gets its own copy.
"""

import io
import mmap
from contextlib import suppress

_LARGE_BYTES = 4 * 2**20  # A smaller buffer comes from memory that the allocator reuses.
_HUGE_PAGE_BYTES = 2 * 2**20
_HUGE_PAGES: int | None = getattr(mmap, "MADV_HUGEPAGE", None)


def _map_memory(size: int) -> mmap.mmap:
    assert _HUGE_PAGES is not None
    memory = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE)
    with suppress(OSError):  # A kernel may lack huge pages. The memory then has ordinary ones.
        memory.madvise(_HUGE_PAGES)
    return memory


def _round_up(size: int) -> int:
    """Return a size in whole huge pages, because Linux aligns only such a mapping to them."""
    return -(-size // _HUGE_PAGE_BYTES) * _HUGE_PAGE_BYTES


def copy_buffer(buffer: bytes | bytearray | memoryview) -> bytes | memoryview:
    """Return a read-only copy of a flat buffer of bytes. `bytes` are returned as they are."""
    size = len(buffer)
    if type(buffer) is bytes or size < _LARGE_BYTES or _HUGE_PAGES is None:
        return bytes(buffer)
    memory = _map_memory(_round_up(size))
    memory.write(buffer)
    memory.resize(size)
    return memoryview(memory).toreadonly()


class _GrowingMapping:
    """The two methods of `BytesIO` that `new_growing_buffer` promises."""

    def __init__(self) -> None:
        self._memory = _map_memory(2 * _LARGE_BYTES)

    def write(self, piece: bytes | bytearray | memoryview, /) -> int:
        memory = self._memory
        needed = memory.tell() + len(piece)
        if needed > len(memory):
            # The kernel moves the pages without a copy, and untouched ones take no memory.
            memory.resize(_round_up(needed + needed // 8))
        return memory.write(piece)

    def getbuffer(self) -> memoryview:
        self._memory.resize(self._memory.tell())
        return memoryview(self._memory)


GrowingBuffer = io.BytesIO | _GrowingMapping


def new_growing_buffer() -> GrowingBuffer:
    """Return an empty buffer for megabytes. `write` appends to it, and `getbuffer` finishes it and
    returns a writable view of all its bytes.
    """
    return io.BytesIO() if _HUGE_PAGES is None else _GrowingMapping()
