"""Checks an Arrow IPC stream before a library reads it, since reading can do more than parse.

An extension type runs the code that some library has registered for its name, and several such
libraries unpickle. A compressed buffer announces its own size, which the reader allocates. So this
module reads the stream's metadata itself, and rejects both. The metadata is in FlatBuffers; the
numbers of the fields are those of `Message.fbs` and `Schema.fbs` in Arrow's format.
"""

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

# The kinds of messages.
_SCHEMA = 1
_DICTIONARY = 2
_BATCH = 3

# The numbers of the fields. Each name has the form _TABLE_FIELD.
_MESSAGE_KIND = 1
_MESSAGE_HEADER = 2
_MESSAGE_BODY_SIZE = 3
_DICTIONARY_DATA = 1
_BATCH_COMPRESSION = 3
_SCHEMA_FIELDS = 1
_FIELD_NAME = 0
_FIELD_CHILDREN = 5
_FIELD_METADATA = 6
_PAIR_KEY = 0
_PAIR_VALUE = 1


class _Table(NamedTuple):
    """A table of FlatBuffers. Its methods take the number of a field."""

    data: memoryview
    start: int

    def _read(self, form: str, start: int) -> int:
        if start < 0:
            raise ValueError("a negative offset")
        return int(struct.unpack_from(form, self.data, start)[0])

    def _position(self, field: int) -> int | None:
        """Return where a field is, or None if the table lacks it."""
        # A table starts with the distance to its vtable. That has its own size, the size of the
        # table, and then the offset of each field, all as 16-bit integers.
        vtable = self.start - self._read("<i", self.start)
        entry = 4 + 2 * field
        if entry >= self._read("<H", vtable):
            return None
        offset = self._read("<H", vtable + entry)
        return self.start + offset if offset else None

    def _target(self, field: int) -> int | None:
        """Return where the table, vector or string is that a field points to, or None."""
        position = self._position(field)
        return None if position is None else position + self._read("<I", position)

    def number(self, field: int, form: str) -> int:
        position = self._position(field)
        return 0 if position is None else self._read(form, position)

    def table(self, field: int) -> _Table | None:
        start = self._target(field)
        return None if start is None else _Table(self.data, start)

    def tables(self, field: int) -> Iterator[_Table]:
        start = self._target(field)
        if start is not None:  # A vector has its length, and then a 32-bit offset for each table.
            for position in range(start + 4, start + 4 + 4 * self._read("<I", start), 4):
                yield _Table(self.data, position + self._read("<I", position))

    def text(self, field: int) -> str:
        """Return a string, or the start of a long one."""
        start = self._target(field)
        if start is None:
            return ""
        size = min(200, self._read("<I", start))
        return str(self.data[start + 4 : start + 4 + size], "utf-8", "replace")


def check_stream(stream: Buffer) -> None:
    """Raise `CodecError` unless a stream is complete, uncompressed and without unknown extension
    types.
    """
    try:
        for kind, header in _messages(memoryview(stream)):
            if kind == _SCHEMA:
                _check_schema(header)
                continue
            batch = header.table(_DICTIONARY_DATA) if kind == _DICTIONARY else header
            has_table = kind in (_DICTIONARY, _BATCH)
            if not has_table or batch is None or batch.table(_BATCH_COMPRESSION) is not None:
                raise CodecError("an Arrow stream that is compressed, or contains no table")
    except CodecError:
        raise
    except (struct.error, ValueError) as error:
        raise CodecError(f"not an Arrow stream: {error}") from error


def _messages(stream: memoryview) -> Iterator[tuple[int, _Table]]:
    """Yield the kind and the header of each message."""
    start = 0
    while True:
        marker, size = struct.unpack_from("<II", stream, start)
        if marker != _CONTINUATION:
            raise ValueError("a message without its marker")
        if not size:
            return
        data = stream[start + 8 : start + 8 + size]
        message = _Table(data, struct.unpack_from("<I", data)[0])
        header = message.table(_MESSAGE_HEADER)
        body_size = message.number(_MESSAGE_BODY_SIZE, "<q")
        start += 8 + size + body_size
        if header is None or body_size < 0 or start > len(stream):
            raise ValueError("an incomplete message")
        yield message.number(_MESSAGE_KIND, "<B"), header


def _check_schema(schema: _Table) -> None:
    """Raise `CodecError` if a column, at any depth, has an extension type that is not allowed."""
    # Tables may share their children, so a small schema could otherwise take very long to check.
    steps_left = len(schema.data)
    for column in schema.tables(_SCHEMA_FIELDS):
        fields = [column]
        while fields:
            field = fields.pop()
            children = list(field.tables(_FIELD_CHILDREN))
            metadata = list(field.tables(_FIELD_METADATA))
            steps_left -= 1 + len(children) + len(metadata)
            if steps_left < 0:
                raise ValueError("a schema that repeats itself")
            fields += children
            for pair in metadata:
                if pair.text(_PAIR_KEY) != _EXTENSION_KEY:
                    continue
                extension = pair.text(_PAIR_VALUE)
                if extension not in _EXTENSIONS:
                    name = column.text(_FIELD_NAME)
                    raise CodecError(
                        f"column {name!r} has the extension type {extension!r}, which"
                        " could run code when it is read: cast the column to its storage type"
                    )
