"""Pickles what goes between an adapter and the instance in its process."""

from __future__ import annotations

import pickle
from typing import Any

from holon_actors.actors import message
from holon_actors.interprocess.context_parts import code_dumps

__all__ = ["Parcel", "packed", "unpacked"]


@message(name="holon_actors.compat.thespian._parcel.Parcel")
class Parcel:
    """A message for the instance, sent by its adapter. Both parts are pickled."""

    envelope: bytes  # the address of the sender, and the global names if there are new ones
    content: bytes


def packed(*values: Any) -> bytes:
    """Pickle values for the other process. Classes that it cannot import are sent as code."""
    try:
        data = pickle.dumps(values)
    except (pickle.PicklingError, AttributeError, TypeError):
        return code_dumps(values)
    return code_dumps(values) if b"__main__" in data else data


def unpacked(data: bytes) -> tuple[Any, ...]:
    """Return the values that were packed."""
    values: tuple[Any, ...] = pickle.loads(data)  # noqa: S301  # of the program's own other process
    return values
