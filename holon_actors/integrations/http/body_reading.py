"""Reads the body of a request within limits of size and time.

Without a time limit, a caller that sends one byte a second could hold a connection for as long as
it likes. The limit grows with the bytes that have arrived, so that large uploads over slow lines
are possible.
"""

import asyncio
import zlib
from collections.abc import AsyncIterator

from holon_actors.integrations.content import ContentError
from holon_actors.integrations.http.messages import BodyTooLarge, BodyTooSlow, Take

_GZIP_OR_ZLIB = 32 + zlib.MAX_WBITS  # makes zlib detect which of the two headers the data has
# gzip data may consist of several compressed streams in a row, called *members*. Their number is
# limited, because at the end of each, the remaining input is copied.
_MEMBERS_MAX = 1_000
_PIECE_BYTES = 1 << 18  # the most output of one step of decompression


class BodyLimits:
    """How large a body may be, and how slow its sender."""

    def __init__(self, size_max: int, *, wait_s: float = 20.0, rate_min: int = 1_000) -> None:
        self.size_max = size_max
        self.wait_s = wait_s  # the time that a body may take in addition to its size at `rate_min`
        self.rate_min = rate_min  # bytes per second

    def check_size(self, size: int) -> None:
        """Raise `BodyTooLarge` for a size that is over the limit."""
        if size > self.size_max:
            raise BodyTooLarge(f"the body exceeds the limit of {self.size_max} bytes")

    def ends_at(self, started: float, size: int) -> float:
        """Return the deadline for the next piece of a body, of which `size` bytes have arrived."""
        return started + self.wait_s + size / self.rate_min


async def pass_within(
    limits: BodyLimits, chunks: AsyncIterator[bytes], take: Take, encoding: str = ""
) -> None:
    """Pass each piece of a body to `take`, decompressed according to its `Content-Encoding`.

    Raises `BodyTooLarge`, `BodyTooSlow` and `ContentError`.
    """
    encoding = encoding.strip().lower()
    if encoding in ("br", "zstd"):
        raise ContentError(f"the body may be compressed with gzip or deflate, not with {encoding}")
    # Other values are ignored, because some clients put a character set into this header.
    if encoding not in ("gzip", "x-gzip", "deflate"):
        await _pass_within(limits, chunks, take)
        return
    decompressor = _Decompressor(limits, take, may_be_raw=encoding == "deflate")
    await _pass_within(limits, chunks, decompressor.take)
    if decompressor.member is not None:
        raise ContentError("the body is malformed: its compressed data is truncated")


async def _pass_within(limits: BodyLimits, chunks: AsyncIterator[bytes], take: Take) -> None:
    started = asyncio.get_running_loop().time()
    size = 0
    try:
        async with asyncio.timeout_at(limits.ends_at(started, 0)) as limit:
            async for chunk in chunks:
                size += len(chunk)
                limits.check_size(size)
                take(chunk)
                limit.reschedule(limits.ends_at(started, size))
    except TimeoutError:
        raise BodyTooSlow(f"the body arrived too slowly: {size} bytes so far") from None


class _Decompressor:
    """Passes on what gzip or deflate data holds, in small pieces and within the limit of size."""

    def __init__(self, limits: BodyLimits, take: Take, *, may_be_raw: bool) -> None:
        self._limits = limits
        self._take = take
        self._may_be_raw = may_be_raw
        self._size = 0
        self._members = 0
        # The decompressor of the member that has started and not ended. gzip data may have several.
        self.member: zlib._Decompress | None = None

    def take(self, data: bytes) -> None:
        """Take the next piece of the compressed data."""
        has_more = False  # whether the decompressor may hold more output
        while data or has_more:
            member = self.member = self.member or self._next_member(data[0])
            try:
                piece = member.decompress(data, _PIECE_BYTES)
            except zlib.error as error:
                raise ContentError(f"the body is malformed: {error}") from None
            self._size += len(piece)
            self._limits.check_size(self._size)
            self._take(piece)
            data = member.unconsumed_tail
            has_more = len(piece) == _PIECE_BYTES
            if member.eof:
                self.member = None
                data = member.unused_data
                has_more = False

    def _next_member(self, first_byte: int) -> zlib._Decompress:
        """Return a decompressor for the member that starts with `first_byte`."""
        self._members += 1
        if self._members > _MEMBERS_MAX:
            raise ContentError(f"the body has more than {_MEMBERS_MAX} compressed members")
        # Some clients send "deflate" data without a header. A zlib header has 8 in the low four
        # bits of its first byte, and a gzip header starts with 0x1F.
        has_header = first_byte & 0x0F == 8 or first_byte == 0x1F
        if self._may_be_raw and not has_header:
            return zlib.decompressobj(-zlib.MAX_WBITS)
        return zlib.decompressobj(_GZIP_OR_ZLIB)
