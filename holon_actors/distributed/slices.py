"""Cuts data into slices, and joins slices and results.

A job with `partition=` spreads one large value over the workers: each call of the flow gets a slice
of it. Joining copies data, so it is done in steps between which the event loop can run.
"""

import sys
from array import array
from collections import deque
from collections.abc import Generator, Mapping, Sequence
from io import BytesIO
from itertools import chain
from typing import Any

from holon_transports.codec.adapters import LIBRARIES
from holon_transports.codec.registry import REGISTRY

from holon_actors.distributed import table_slices
from holon_actors.distributed.errors import NotPartitionable
from holon_actors.flows import Flow
from holon_actors.flows.inputs import Args, parameters_of
from holon_actors.util.values.tensors import copy_tensor, is_tensor

# The bytes that one step copies. That takes a few milliseconds, or 30 if the memory was never used.
COPY_BYTES = 4 * 2**20
# A slice of this size is not joined with its neighbours: a call of its own costs less than a copy.
JOIN_BYTES = 2**20


def check_partitionable(data: Any, name: str) -> int:
    """Return the number of elements. Raises `NotPartitionable`."""
    if table_slices.library_of(data) == "polars" and hasattr(data, "collect"):
        raise NotPartitionable(
            f"partition={name!r}: a polars LazyFrame is a query, not data: call collect() first"
        )
    try:
        count = len(data)
        sliced(data, 0, 0)  # A dict or a set has a length too, but cannot be sliced.
    except (TypeError, KeyError, ValueError, AttributeError) as error:
        raise NotPartitionable(
            f"partition={name!r}: data of type {type(data).__name__} cannot be sliced; use"
            " a list, a tuple, a string, bytes, an array or a table, or map() for single items"
        ) from error
    return count


def sliced(data: Any, start: int, stop: int) -> Any:
    """Return the elements or rows from `start` to `stop`, by position. A range gives a list."""
    if type(data) is list:
        return data[start:stop]
    if table_slices.library_of(data) is not None:
        return table_slices.sliced_table(data, start, stop)
    piece = data[start:stop]
    if is_tensor(piece):
        return copy_tensor(piece)  # The pickle of a view would have the whole tensor.
    return list(piece) if isinstance(piece, range) else piece


def is_joinable(part: Any) -> bool:
    """Return whether `join` knows how to concatenate values like this one.

    A length is not enough: joining fitted forests would give a list of their trees.
    """
    if is_tensor(part):
        return bool(part.ndim)
    is_named_tuple = isinstance(part, tuple) and hasattr(part, "_fields")
    if (
        is_named_tuple
        or not hasattr(part, "__len__")
        or isinstance(part, Mapping | set | frozenset)
    ):
        return False
    if isinstance(part, Sequence) or table_slices.library_of(part) is not None:
        return True
    package, _, _ = type(part).__module__.partition(".")
    return package in LIBRARIES or REGISTRY.name_of(type(part)) is not None


def join(parts: Sequence[Any]) -> Any:
    """Return consecutive slices as one: lists, tuples, text, bytes, arrays, tensors, tables."""
    steps = joining(parts)
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value


def joining(parts: Sequence[Any]) -> Generator[None, None, Any]:
    """Join slices as `join` does, and yield after every few milliseconds of copying, so that an
    event loop can run in between.
    """
    # Empty slices are left out. They often have another type, for lack of values to infer it from.
    if len(parts) > 1:
        parts = [part for part in parts if len(part)] or parts[:1]
    first = parts[0]
    if len(parts) == 1:
        return first
    if any(map(table_slices.library_of, parts)):
        return table_slices.joined_tables(parts)
    if isinstance(first, str):
        return "".join(parts)
    if isinstance(first, bytes | bytearray | memoryview):
        joined = yield from _joining_bytes(parts)
        return joined if isinstance(first, bytes) else type(first)(joined)
    if isinstance(first, tuple):
        return tuple(chain.from_iterable(parts))
    if any(type(part).__module__.startswith("numpy.ma") for part in parts):
        return sys.modules["numpy.ma"].concatenate(parts)
    if type(first).__module__ == "numpy" or is_tensor(first):
        return (yield from _joining_arrays(parts))
    if isinstance(first, deque):
        return deque(chain.from_iterable(parts), first.maxlen)
    if isinstance(first, array):
        return array(first.typecode, chain.from_iterable(parts))
    return list(chain.from_iterable(parts))


def _joining_bytes(parts: Sequence[Any]) -> Generator[None, None, bytes]:
    joined = BytesIO()
    copied = 0
    for part in parts:
        copied += joined.write(part)
        if copied >= COPY_BYTES:
            copied = 0
            yield
    return joined.getvalue()  # `getvalue` hands over the buffer without a copy.


def _joining_arrays(parts: Sequence[Any]) -> Generator[None, None, Any]:
    """Join arrays or tensors. Their libraries have the same names for what that takes."""
    library = sys.modules["torch" if is_tensor(parts[0]) else "numpy"]
    if sum(part.nbytes for part in parts) <= COPY_BYTES:
        return library.concatenate(parts)
    # Joining no elements gives the dtype and shape of the result, or raises for unfit slices.
    template = library.concatenate([part[:0] for part in parts])
    shape = (sum(map(len, parts)), *template.shape[1:])
    joined = (
        template.new_empty(shape) if is_tensor(template) else library.empty(shape, template.dtype)
    )
    offset = 0
    copied = 0
    for part in parts:
        joined[offset : offset + len(part)] = part
        offset += len(part)
        copied += part.nbytes
        if copied >= COPY_BYTES:
            copied = 0
            yield
    return joined


def join_neighbours(parts: Sequence[Any]) -> list[Any]:
    """Join consecutive small slices, and leave large ones as they are. Lists become one, as their
    elements are not copied.
    """
    if len(parts) == 1 or not is_joinable(parts[0]):
        return list(parts)
    groups: list[list[Any]] = []
    group_size = JOIN_BYTES
    for part in parts:
        part_size = _copied_bytes(part)
        if group_size + part_size > JOIN_BYTES or not groups:
            groups.append([])
            group_size = 0
        groups[-1].append(part)
        group_size += part_size
    return [join(group) for group in groups]


def _copied_bytes(part: Any) -> int:
    """Return how many bytes it takes to join a slice with others."""
    if table_slices.library_of(part) is not None:
        return table_slices.table_bytes(part)
    return len(part) if isinstance(part, str | bytes) else int(getattr(part, "nbytes", 0))


def input_of_slice(flow: Flow[Any, Any], name: str, data: Any, others: dict[str, Any]) -> Any:
    """Return the input that gives a slice to the parameter `name`, beside other arguments."""
    parameters = parameters_of(flow.signature)
    if not others and parameters.shape != "many":
        return data
    named = {**others, name: data}
    return Args(**named) if parameters.shape == "one" and name in parameters.names else named
