"""Adapters for the numpy values that `_arrays` has no mark for: arrays of records, objects and
variable-width strings, masked arrays, and dtypes.
"""

from __future__ import annotations

import math
from typing import Any

import numpy as np

from holon_transports.codec._arrays import SpecialArray, is_simple, simple_dtype
from holon_transports.codec.adapters import adapter
from holon_transports.errors import CodecError

_OBJECTS = "object"
_STRINGS = "string"


def object_array(items: list[Any]) -> Any:
    """Return an array with one dimension, also if the items are sequences."""
    return np.fromiter(items, object, len(items))


def _described(dtype: Any) -> Any:
    """Return a dtype whose values are plain bytes as simple values."""
    if is_simple(dtype):
        return dtype.str
    if dtype.hasobject or dtype.metadata or dtype.kind != "V":
        raise CodecError(f"a numpy dtype of {dtype!s} cannot be serialized")
    if dtype.subdtype is not None:
        return _described(dtype.base), dtype.shape
    if dtype.names is None:
        return dtype.itemsize
    fields = [dtype.fields[name] for name in dtype.names]
    return {
        "names": list(dtype.names),
        "formats": [_described(field[0]) for field in fields],
        "offsets": [field[1] for field in fields],
        "titles": [field[2] if len(field) > 2 else None for field in fields],
        "itemsize": dtype.itemsize,
        "aligned": dtype.isalignedstruct,
    }


def _dtype_of(described: Any) -> Any:
    """Return the dtype that `_described` was given. It never has objects, which are pointers."""
    if type(described) is int:
        return np.dtype(f"V{described}")
    if type(described) is tuple:
        return np.dtype((_dtype_of(described[0]), tuple(map(int, described[1]))))
    if type(described) is dict:
        parts: Any = {key: described[key] for key in _RECORD_KEYS}
        return np.dtype(parts | {"formats": [_dtype_of(each) for each in described["formats"]]})
    return simple_dtype(described)


_RECORD_KEYS = ("names", "offsets", "titles", "itemsize", "aligned")


def _read_special(special: SpecialArray) -> list[Any]:
    return _read_array(special.array)


def _read_array(value: Any) -> list[Any]:
    dtype, shape = value.dtype, list(value.shape)
    if dtype.kind == "O" and not dtype.metadata:
        return [_OBJECTS, shape, value.reshape(-1).tolist()]
    if dtype.kind == "T":
        options = {key: getattr(dtype, key) for key in _STRING_KEYS if hasattr(dtype, key)}
        return [[_STRINGS, options], shape, value.reshape(-1).tolist()]
    described = _described(dtype)
    # The gaps between fields may contain fields that this view of an array does not have.
    records = np.zeros(shape, dtype)
    records[...] = value
    return [described, shape, memoryview(records.reshape(-1).view("u1").data)]


_STRING_KEYS = ("na_object", "coerce")


def _array(dtype: Any, shape: list[int], content: list[Any] | bytes) -> Any:
    if not isinstance(content, list):
        made = _dtype_of(dtype)
        if not made.itemsize or math.prod(shape) * made.itemsize != len(content):
            raise CodecError(f"{len(content)} bytes do not make an array of the shape {shape[:8]}")
        return np.frombuffer(bytearray(content), made).reshape(shape)
    items = object_array(content).reshape(shape)
    if dtype == _OBJECTS:
        return items
    return items.astype(np.dtypes.StringDType(**dtype[1]))


def _read_records(value: Any) -> list[Any]:
    return [value.view(np.dtype((np.void, value.dtype)), np.ndarray)]


def _records(array: np.ndarray) -> Any:
    return array.view(np.recarray)


def _void(array: np.ndarray) -> Any:
    return array[()]


def _record(array: np.ndarray) -> Any:
    return array.view(np.recarray)[()]


def _read_masked(value: Any) -> list[Any]:
    mask = None if value.mask is np.ma.nomask else np.asarray(value.mask)
    # The property would store its default in the sender's array.
    return [value.data, mask, value._fill_value, bool(value.hardmask)]


def _masked(data: np.ndarray, mask: np.ndarray | None, fill_value: Any, hard: bool) -> Any:
    given = np.ma.nomask if mask is None else mask
    return np.ma.MaskedArray(data, given, fill_value=fill_value, hard_mask=hard, shrink=False)


def _masked_constant() -> Any:
    return np.ma.masked


def _read_dtype(value: Any) -> list[Any]:
    return [_OBJECTS if value.kind == "O" else _described(value)]


def _dtype(described: Any) -> Any:
    return np.dtype(object) if described == _OBJECTS else _dtype_of(described)


ADAPTERS = (
    adapter(SpecialArray, "numpy.ndarray", _read_special, _array),
    adapter(np.recarray, "numpy.recarray", _read_records, _records),
    adapter(np.void, "numpy.void", lambda value: [np.asarray(value)], _void),
    adapter(np.record, "numpy.record", lambda value: _read_records(np.asarray(value)), _record),
    adapter(np.ma.MaskedArray, "numpy.MaskedArray", _read_masked, _masked),
    adapter(type(np.ma.masked), "numpy.masked", lambda value: [], _masked_constant),
    adapter(np.dtype, "numpy.dtype", _read_dtype, _dtype, subclasses=True),
)
