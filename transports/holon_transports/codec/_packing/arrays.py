"""Encodes numpy arrays and scalars. numpy is imported when its first value is received.

To *lower* a value is to convert it to types that msgpack can pack, and to *lift* it is the reverse.
`depth_left` is the number of levels of nesting that a value may still have.
"""

from __future__ import annotations

import math
import re
import sys
from functools import cache
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_transports.codec._packing.marks import PACKED, Code
from holon_transports.codec.adapters import imported
from holon_transports.errors import CodecError
from holon_transports.transport import Buffer

if TYPE_CHECKING:
    from holon_transports.codec.encoder import Encoder


# Byte order, kind, width and time unit: numpy's text for dtypes without objects or fields.
_DTYPE = re.compile(r"[<>|][biufcSUmM][1-9][0-9]{0,8}(\[[0-9]{0,9}[A-Za-z]{1,8}\])?", re.ASCII)

# The Python types of numpy's string scalars, by the kind of their dtype.
_TEXTS: dict[str, type] = {"S": bytes, "U": str}
_AXES_MAX = 64  # the maximum of numpy 2; numpy 1 allows half as many
_NPY_USERDEF = 256  # the first number that numpy gives to a dtype of another package


class SpecialArray(NamedTuple):
    """An array whose dtype is not simple. `_adapters.numpy` has the adapter for it."""

    array: Any


def is_simple(dtype: Any) -> bool:
    """Return whether a dtype is one of numbers, bools, times or fixed-width strings."""
    return _DTYPE.fullmatch(dtype.str) is not None and not dtype.metadata and is_of_numpy(dtype)


def is_of_numpy(dtype: Any) -> bool:
    """Return False for a dtype that another package defines. Its `str` names a different one."""
    return bool(0 <= dtype.num < _NPY_USERDEF)


def simple_dtype(text: Any) -> Any:
    """Return the simple dtype with a received name, after checking that name."""
    numpy = _numpy()
    if not (type(text) is str and _DTYPE.fullmatch(text)):
        raise CodecError(f"{str(text)[:64]!r} is not a serializable dtype")
    return numpy.dtype(text)


def _dtype_text(dtype: Any) -> str:
    if not is_simple(dtype):
        raise CodecError(f"a numpy dtype of {dtype!s} cannot be serialized")
    return str(dtype.str)


def lower_array(encoder: Encoder, value: Any, depth_left: int) -> Any:
    """Return dtype, order, shape and content. The content is not copied if it is contiguous."""
    if not is_simple(value.dtype):
        return encoder.lower(SpecialArray(value), depth_left)
    order = "F" if value.flags.fnc else "C"
    flat = sys.modules["numpy"].ascontiguousarray(value.reshape(-1, order=order))
    content = encoder.content(memoryview(flat.view("u1")))
    return [PACKED[Code.ARRAY], value.dtype.str, order, list(value.shape), content]


def lower_scalar(encoder: Encoder, value: Any, depth_left: int) -> list[Any]:
    """Return dtype and content. Texts are sent as such, since numpy drops zeros at their ends."""
    if value.dtype.kind == "S":
        return [PACKED[Code.SCALAR], "S", bytes(value)]
    if value.dtype.kind == "U":
        return [PACKED[Code.SCALAR], "U", str.__str__(value)]
    return [PACKED[Code.SCALAR], _dtype_text(value.dtype), value.tobytes()]


# `sys.modules` would not do, since it has a module while another thread is still importing it.
@cache
def _numpy() -> Any:
    return imported("numpy", "receiving a numpy value")


def lift_array(text: Any, order: Any, shape: Any, content: Buffer) -> Any:
    """Return a writable array. It takes over a writable buffer, and copies any other."""
    dtype = simple_dtype(text)
    if order not in ("C", "F") or type(shape) is not list:
        raise CodecError("a numpy array without an order and a shape")
    are_sizes = (type(size) is int and size >= 0 for size in shape)
    if len(shape) > _AXES_MAX or not all(are_sizes):
        raise CodecError(f"{shape[:8]} is not the shape of an array")
    if math.prod(shape) * dtype.itemsize != len(content):
        raise CodecError(
            f"{len(content)} bytes do not make a {dtype} array of the shape {shape[:8]}"
        )
    if not content:  # numpy makes no views of empty buffers
        return _numpy().empty(shape, dtype, order)
    flat = _numpy().frombuffer(content, dtype=dtype)
    if not (flat.flags.writeable and flat.flags.aligned):
        flat = flat.copy()
    return flat.reshape(shape, order=order)


def lift_scalar(text: Any, content: Any) -> Any:
    """Return the scalar."""
    if type(text) is str and type(content) is _TEXTS.get(text):
        return simple_dtype(f"<{text}1").type(content)
    dtype = simple_dtype(text)
    if type(content) is not bytes or len(content) != dtype.itemsize:
        raise CodecError(f"not the bytes of a {dtype}")
    return _numpy().frombuffer(content, dtype=dtype)[0]
