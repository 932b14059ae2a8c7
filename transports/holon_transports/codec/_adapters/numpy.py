"""Adapters for the numpy values that `_packing.arrays` has no mark for: arrays of records, objects,
variable-width strings and the numbers of `ml_dtypes`, masked arrays, and dtypes.

An *adapter* tells the codec how to send a class that is not the user's: one function reads a value
as a list of fields, and another builds the value from these fields. `_packing.arrays` itself
handles the arrays of numbers, times and fixed-width strings.
"""

import math
from typing import Any, NamedTuple

import numpy as np

from holon_transports.codec._packing.arrays import (
    SpecialArray,
    is_of_numpy,
    is_simple,
    simple_dtype,
)
from holon_transports.codec.adapters import adapter, imported
from holon_transports.errors import CodecError

_OBJECTS = "object"
_STRINGS = "string"
_ML_DTYPES = "ml_dtypes"  # the package from which JAX, Keras and ONNX have bfloat16 and float8
_RECORD_KEYS = ("names", "offsets", "titles", "itemsize", "aligned")
_STRING_KEYS = ("na_object", "coerce")


class _RecordField(NamedTuple):
    """An entry of `dtype.fields`."""

    dtype: Any
    offset: int
    title: Any = None


def object_array(items: list[Any]) -> Any:
    """Return an array with one dimension, also if the items are sequences."""
    return np.fromiter(items, object, len(items))


def _describe_dtype(dtype: Any) -> Any:
    """Describe a dtype with values that the codec can send. It must not contain objects.

    The description is a string for a simple dtype or one of `ml_dtypes`, a tuple for a subarray, an
    integer for raw bytes, and a dict for a record.
    """
    if is_simple(dtype):
        return dtype.str
    if dtype.type.__module__ == _ML_DTYPES and not dtype.metadata:
        if not dtype.isnative:
            raise CodecError(f"an array of {dtype.name} in a swapped byte order cannot be sent")
        return f"{_ML_DTYPES}.{dtype.name}"
    if dtype.hasobject or dtype.metadata or dtype.kind != "V" or not is_of_numpy(dtype):
        raise CodecError(f"a numpy dtype of {dtype!s} cannot be serialized")
    if dtype.subdtype is not None:
        return _describe_dtype(dtype.base), dtype.shape
    if dtype.names is None:
        return dtype.itemsize
    fields = [_RecordField(*dtype.fields[name]) for name in dtype.names]
    return {
        "names": list(dtype.names),
        "formats": [_describe_dtype(field.dtype) for field in fields],
        "offsets": [field.offset for field in fields],
        "titles": [field.title for field in fields],
        "itemsize": dtype.itemsize,
        "aligned": dtype.isalignedstruct,
    }


def _dtype_of(described: Any) -> Any:
    """Return the dtype for a description. It never has objects, which are pointers."""
    if type(described) is int:
        return np.dtype(f"V{described}")
    if type(described) is tuple:
        base, shape = described
        return np.dtype((_dtype_of(base), tuple(map(int, shape))))
    if type(described) is dict:
        parts: Any = {key: described[key] for key in _RECORD_KEYS}
        parts["formats"] = list(map(_dtype_of, described["formats"]))
        return np.dtype(parts)
    if type(described) is str and described.startswith(f"{_ML_DTYPES}."):
        return _ml_dtype_named(described.removeprefix(f"{_ML_DTYPES}."))
    return simple_dtype(described)


def _ml_dtype_named(name: str) -> Any:
    package = imported(_ML_DTYPES, f"receiving an array of {name[:64]}")
    scalar_type = vars(package).get(name)
    if not (isinstance(scalar_type, type) and issubclass(scalar_type, np.generic)):
        raise CodecError(f"this version of {_ML_DTYPES} has no dtype {name[:64]!r}: upgrade it")
    return np.dtype(scalar_type)


def _read_special(special: SpecialArray) -> list[Any]:
    return _read_array(special.array)


def _read_array(value: Any) -> list[Any]:
    dtype = value.dtype
    shape = list(value.shape)
    if dtype.kind == "O" and not dtype.metadata:
        return [_OBJECTS, shape, value.reshape(-1).tolist()]
    if dtype.kind == "T":
        options = {key: getattr(dtype, key) for key in _STRING_KEYS if hasattr(dtype, key)}
        return [[_STRINGS, options], shape, value.reshape(-1).tolist()]
    described = _describe_dtype(dtype)
    # The gaps between the fields of a view may hold other fields of the array. A copy has zeros.
    records = np.zeros(shape, dtype)
    records[...] = value
    return [described, shape, memoryview(records.reshape(-1).view("u1").data)]


def _array(dtype: Any, shape: list[int], content: list[Any] | bytes) -> Any:
    """Build an array from what `_read_array` has returned."""
    if not isinstance(content, list):
        record_dtype = _dtype_of(dtype)
        if not record_dtype.itemsize or math.prod(shape) * record_dtype.itemsize != len(content):
            raise CodecError(f"{len(content)} bytes do not make an array of the shape {shape[:8]}")
        return np.frombuffer(bytearray(content), record_dtype).reshape(shape)
    items = object_array(content).reshape(shape)
    if dtype == _OBJECTS:
        return items
    _, options = dtype
    return items.astype(np.dtypes.StringDType(**options))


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
    # The property `fill_value` would store its default in the sender's array.
    return [value.data, mask, value._fill_value, bool(value.hardmask)]


def _masked(data: np.ndarray, mask: np.ndarray | None, fill_value: Any, hard: bool) -> Any:
    given = np.ma.nomask if mask is None else mask
    return np.ma.MaskedArray(data, given, fill_value=fill_value, hard_mask=hard, shrink=False)


def _read_dtype(value: Any) -> list[Any]:
    if value.kind == "O":
        return [_OBJECTS]
    return [_describe_dtype(value)]


def _dtype(described: Any) -> Any:
    return np.dtype(object) if described == _OBJECTS else _dtype_of(described)


ADAPTERS = (
    adapter(SpecialArray, "numpy.ndarray", _read_special, _array),
    adapter(np.recarray, "numpy.recarray", _read_records, _records),
    adapter(np.void, "numpy.void", lambda value: [np.asarray(value)], _void),
    adapter(np.record, "numpy.record", lambda value: _read_records(np.asarray(value)), _record),
    adapter(np.ma.MaskedArray, "numpy.MaskedArray", _read_masked, _masked),
    adapter(type(np.ma.masked), "numpy.masked", lambda value: [], lambda: np.ma.masked),
    adapter(np.dtype, "numpy.dtype", _read_dtype, _dtype, subclasses=True),
)
