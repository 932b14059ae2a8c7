"""Checks an Arrow IPC stream before a library reads it, since reading can do more than parse.

An extension type runs the code that some library has registered for its name, and several such
libraries unpickle. A compressed buffer announces its own size, which the reader allocates. So this
module reads the stream's metadata itself, and rejects both. The metadata is in FlatBuffers; the
numbers of the fields are those of `Message.fbs` and `Schema.fbs` in Arrow's format.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import NamedTuple

from holon_transports.errors import CodecError
from holon_transports.transport import Buffer

# Arrow's canonical extension types, and those of pandas. Their parameters are JSON.
_EXTENSIONS = frozenset(
    {
        "arrow.bool8",
        "arrow.fixed_shape_tensor",
        "arrow.json",
        "arrow.opaque",
        "arrow.uuid",
        "arrow.variable_shape_tensor",
        "pandas.interval",
        "pandas.period",
    }
)
_EXTENSION_KEY = "ARROW:extension:name"
_CONTINUATION = 0xFFFFFFFF
_SCHEMA, _DICTIONARY, _BATCH = 1, 2, 3  # kinds of messages


class _Table(NamedTuple):
    """A table of FlatBuffers. Its methods take the number of a field."""

    data: memoryview
    at: int

    def _read(self, form: str, at: int) -> int:
        if at < 0:
            raise ValueError("a negative offset")
        return int(struct.unpack_from(form, self.data, at)[0])

    def _place(self, field: int) -> int | None:
        offsets = self.at - self._read("<i", self.at)
        if 4 + 2 * field >= self._read("<H", offsets):
            return None
        offset = self._read("<H", offsets + 4 + 2 * field)
        return self.at + offset if offset else None

    def _target(self, field: int) -> int | None:
        place = self._place(field)
        return None if place is None else place + self._read("<I", place)

    def number(self, field: int, form: str) -> int:
        place = self._place(field)
        return 0 if place is None else self._read(form, place)

    def table(self, field: int) -> _Table | None:
        at = self._target(field)
        return None if at is None else _Table(self.data, at)

    def tables(self, field: int) -> Iterator[_Table]:
        at = self._target(field)
        if at is not None:
            for place in range(at + 4, at + 4 + 4 * self._read("<I", at), 4):
                yield _Table(self.data, place + self._read("<I", place))

    def text(self, field: int) -> str:
        """Return a string, or the start of a long one."""
        at = self._target(field)
        if at is None:
            return ""
        return str(self.data[at + 4 : at + 4 + min(200, self._read("<I", at))], "utf-8", "replace")


def check_stream(stream: Buffer) -> None:
    """Raise `CodecError` unless a stream is complete, uncompressed and without unknown extension
    types.
    """
    try:
        for kind, header in _messages(memoryview(stream)):
            if kind == _SCHEMA:
                _check_schema(header)
                continue
            batch = header.table(1) if kind == _DICTIONARY else header
            if kind not in (_DICTIONARY, _BATCH) or batch is None or batch.table(3) is not None:
                raise CodecError("an Arrow stream that is compressed, or contains no table")
    except CodecError:
        raise
    except (struct.error, ValueError) as error:
        raise CodecError(f"not an Arrow stream: {error}") from error


def _messages(stream: memoryview) -> Iterator[tuple[int, _Table]]:
    at = 0
    while True:
        marker, size = struct.unpack_from("<II", stream, at)
        if marker != _CONTINUATION:
            raise ValueError("a message without its marker")
        if not size:
            return
        data = stream[at + 8 : at + 8 + size]
        message = _Table(data, struct.unpack_from("<I", data)[0])
        header, body_size = message.table(2), message.number(3, "<q")
        at += 8 + size + body_size
        if header is None or body_size < 0 or at > len(stream):
            raise ValueError("an incomplete message")
        yield message.number(1, "<B"), header


def _check_schema(schema: _Table) -> None:
    left = len(schema.data)  # tables may share their children, so the steps have to be limited
    for column in schema.tables(1):
        fields = [column]
        while fields:
            field = fields.pop()
            children, pairs = list(field.tables(5)), list(field.tables(6))
            left -= 1 + len(children) + len(pairs)
            if left < 0:
                raise ValueError("a schema that repeats itself")
            fields += children
            for pair in pairs:
                if pair.text(0) == _EXTENSION_KEY and pair.text(1) not in _EXTENSIONS:
                    raise CodecError(
                        f"column {column.text(0)!r} has the extension type {pair.text(1)!r}, which"
                        " could run code when it is read: cast the column to its storage type"
                    )
