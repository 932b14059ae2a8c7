"""Snapshots of the items of a cluster's map, which Dask and Ray get as pickles.

A snapshot copies tensors, but shares the objects that it does not know, such as an optimizer. The
pickle would then have two tensors where the program had one, and the optimizer would train the
other one. So in an item with *weights*, the tensors that a shared object refers to are not copied.
Weights are parameters, and leaves that require a gradient.
"""

import io
import pickle
import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any

from holon_actors.util.values.item_copies import IMMUTABLE, Copier, snapshot
from holon_actors.util.values.tensors import is_tensor


class Snapshots:
    """An async iterable whose items are snapshots already, and need no second copy."""

    def __init__(self, items: AsyncIterator[Any]) -> None:
        self._items = items

    def __aiter__(self) -> AsyncIterator[Any]:
        return self._items


def snapshot_input(item: Any) -> Any:
    """Return a snapshot of an item, in which a model or an optimizer still has its own weights."""
    if type(item) in IMMUTABLE:
        return item
    if "torch" not in sys.modules:
        return snapshot(item)
    try:
        copier = _InputCopier({})
        copied = copier.copy(item)
        if copier.has_weights and (held := _find_tensors(copier.shared_objects)):
            return _InputCopier(held).copy(item)
    except Exception:  # noqa: BLE001  # As in `snapshot`, an item that cannot be copied is shared.
        return item
    return copied


class _InputCopier(Copier):
    """Copies an item except for the `held` tensors, and notes what it has met."""

    def __init__(self, held: dict[int, Any]) -> None:
        super().__init__(shares_large_private=False, is_reply=False)
        self._copies |= held
        self.has_weights = False
        self.shared_objects: list[Any] = []

    def _copy_other(self, value: Any) -> Any:
        if is_tensor(value) and _is_weight(value):
            self.has_weights = True
        copied = super()._copy_other(value)
        if copied is value:
            self.shared_objects.append(value)
        return copied


def _is_weight(tensor: Any) -> bool:
    if isinstance(tensor, sys.modules["torch"].nn.Parameter):
        return True
    return bool(tensor.requires_grad and tensor.is_leaf)


def _find_tensors(objects: list[Any]) -> dict[int, Any]:
    """Return the tensors that a pickle of these objects would contain, by their ids."""
    from cloudpickle import Pickler  # noqa: PLC0415  # slow to import

    tensors: dict[int, Any] = {}

    class TensorFinder(Pickler):  # type: ignore[misc]  # cloudpickle has no types
        def reducer_override(self, value: Any) -> Any:
            if not is_tensor(value):
                return super().reducer_override(value)
            tensors[id(value)] = value
            return tuple, ()

    # The callback keeps the bytes of arrays out of this pickle, which is never read.
    finder = TensorFinder(io.BytesIO(), pickle.HIGHEST_PROTOCOL, lambda _buffer: False)
    with suppress(Exception):  # The code that sends the objects reports why they have no pickle.
        finder.dump(objects)
    return tensors
