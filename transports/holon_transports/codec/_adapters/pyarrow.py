"""Adapters for pyarrow's values. Each is sent as a table, in an Arrow IPC stream.

An *adapter* tells the codec how to send a class that is not the user's: one function reads a value
as a list of fields, and another builds the value from these fields.
"""

from typing import Any

import pyarrow as pa

from holon_transports.codec._adapters.arrow_stream import check_stream
from holon_transports.codec.adapters import adapter
from holon_transports.errors import CodecError

_ALIGNMENT = 8  # bytes, as Arrow's format requires
# For each type of views, the type with the same values that stores offsets.
_WITH_OFFSETS = {pa.string_view().id: pa.large_string(), pa.binary_view().id: pa.large_binary()}


def stream_of(table: Any) -> memoryview:
    """Return a table or record batch as a stream. Raises `CodecError`."""
    table = _compacted(table)
    counter = pa.MockOutputStream()  # a buffer that grows would take up to twice the memory
    _write(table, counter)
    buffer = pa.allocate_buffer(counter.size())
    _write(table, pa.FixedSizeBufferWriter(buffer))
    stream = memoryview(buffer).cast("B")
    check_stream(stream)
    return stream


def _compacted(table: Any) -> Any:
    """Copy the columns of string views, whose slices are written with the strings of all rows."""
    if _WITH_OFFSETS.keys().isdisjoint(arrow_type.id for arrow_type in table.schema.types):
        return table
    fields = [
        field.with_type(_WITH_OFFSETS.get(field.type.id, field.type)) for field in table.schema
    ]
    return table.cast(pa.schema(fields)).cast(table.schema)


def _write(table: Any, sink: Any) -> None:
    # Explicit options, as environment variables can choose an earlier format.
    options = pa.ipc.IpcWriteOptions(allow_64bit=True, use_legacy_format=False)
    with pa.ipc.new_stream(sink, table.schema, options=options) as writer:
        writer.write(table)


def _read(stream: bytes) -> tuple[Any, list[Any]]:
    """Return the schema and the validated batches of a stream. They share its memory."""
    check_stream(stream)
    buffer = pa.py_buffer(memoryview(stream).toreadonly())
    if buffer.address % _ALIGNMENT:
        buffer = pa.py_buffer(bytes(stream))
    try:
        reader = pa.ipc.open_stream(buffer)
        batches = list(reader)
        for batch in batches:
            batch.validate(full=True)
    except (pa.ArrowException, OSError) as error:
        raise CodecError(f"not a valid Arrow table: {error}"[:300]) from error
    return reader.schema, batches


def batch_of(stream: bytes) -> Any:
    """Return the only record batch of a stream. Raises `CodecError`."""
    _, batches = _read(stream)
    if len(batches) != 1:
        raise CodecError(f"expected one Arrow record batch, got {len(batches)}")
    return batches[0]


def _table(stream: bytes) -> Any:
    schema, batches = _read(stream)
    return pa.Table.from_batches(batches, schema)


def _read_table(value: Any) -> list[Any]:
    return [stream_of(value)]


def _read_chunked(value: Any) -> list[Any]:
    return [stream_of(pa.table([value], names=["values"]))]


def _chunked(stream: bytes) -> Any:
    return _table(stream).column(0)


def _read_array(value: Any) -> list[Any]:
    return [stream_of(pa.record_batch([value], names=["values"]))]


def _array(stream: bytes) -> Any:
    return batch_of(stream).column(0)


def _scalar(stream: bytes) -> Any:
    return _array(stream)[0]


def _read_schema(value: Any) -> list[Any]:
    return [stream_of(pa.Table.from_batches([], value))]


def _schema(stream: bytes) -> Any:
    schema, _ = _read(stream)
    return schema


def _read_type(value: Any) -> list[Any]:
    return _read_schema(pa.schema([("values", value)]))


def _type(stream: bytes) -> Any:
    return _schema(stream).field(0).type


ADAPTERS = (
    adapter(pa.Table, "pyarrow.Table", _read_table, _table),
    adapter(pa.RecordBatch, "pyarrow.RecordBatch", _read_table, batch_of),
    adapter(pa.ChunkedArray, "pyarrow.ChunkedArray", _read_chunked, _chunked),
    adapter(pa.Schema, "pyarrow.Schema", _read_schema, _schema),
    adapter(pa.Array, "pyarrow.Array", _read_array, _array, subclasses=True),
    adapter(pa.DataType, "pyarrow.DataType", _read_type, _type, subclasses=True),
    adapter(
        pa.Scalar,
        "pyarrow.Scalar",
        lambda value: _read_array(pa.repeat(value, 1)),
        _scalar,
        subclasses=True,
    ),
)
