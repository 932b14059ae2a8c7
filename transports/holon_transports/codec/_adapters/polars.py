"""Adapters for polars, which writes and validates Arrow IPC streams without pyarrow.

An *adapter* tells the codec how to send a class that is not the user's: one function reads a value
as a list of fields, and another builds the value from these fields.
"""

from io import BytesIO
from typing import Any, NoReturn

import polars as pl

from holon_transports.codec._adapters.arrow_stream import check_stream
from holon_transports.codec.adapters import adapter
from holon_transports.errors import CodecError

# A slice of nested string views would be written with the strings of all rows. polars 1.0 lacks the
# option, and writes no views.
_WITHOUT_VIEWS = {"compat_level": pl.CompatLevel.oldest()} if hasattr(pl, "CompatLevel") else {}


def _read_frame(value: Any) -> list[Any]:
    for name, dtype in value.schema.items():
        if dtype == pl.Object:  # polars would write the addresses of the objects
            raise CodecError(
                f"column {name!r} contains Python objects, which Arrow cannot hold: convert them"
            )
    sink = BytesIO()
    try:
        value.write_ipc_stream(sink, compression="uncompressed", **_WITHOUT_VIEWS)
    except pl.exceptions.PanicException as error:  # no subclass of Exception
        raise CodecError(f"polars cannot write this table: {error}"[:300]) from error
    stream = sink.getvalue()  # not copied
    check_stream(stream)
    return [stream]


def _frame(stream: bytes) -> Any:
    check_stream(stream)
    try:
        return pl.read_ipc_stream(BytesIO(stream))
    except (pl.exceptions.PolarsError, pl.exceptions.PanicException, OSError) as error:
        raise CodecError(f"not a valid Arrow table: {error}"[:300]) from error


def _series(stream: bytes) -> Any:
    return _frame(stream).to_series()


def _reject_lazy(*value: Any) -> NoReturn:
    raise CodecError("a polars LazyFrame is a query, not data: call collect() and send the result")


ADAPTERS = (
    adapter(pl.DataFrame, "polars.DataFrame", _read_frame, _frame),
    adapter(pl.Series, "polars.Series", lambda value: _read_frame(value.to_frame()), _series),
    adapter(pl.LazyFrame, "polars.LazyFrame", _reject_lazy, _reject_lazy),
)
