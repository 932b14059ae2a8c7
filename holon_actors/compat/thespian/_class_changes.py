"""Passes the program's changes of a script's class on to the copy in an actor's process.

A message carries the attributes of its class, if that is sent as code. A program may rely on this,
as when it sets `Order.rate` between two messages. But the actor may keep its own state in the class
too, such as a counter. So an attribute is replaced only if the program has changed it, and the
actor has not. Both are decided by a *digest*, the hash of the attribute's pickle.

An actor passes the program's changes on, as a troupe's leader must to its members. Its own changes
stay in its process.
"""

import io
from dataclasses import dataclass
from functools import cache
from typing import Any
from weakref import WeakKeyDictionary

from holon_actors.compat.thespian.actor import Actor
from holon_actors.interprocess.context_parts import code_pickler

# An actor keeps the program's changes in its copy of the class, so that its messages carry them.
_CHANGES = "__holon_changes__"


@dataclass
class _Digests:
    of_class: int | None  # of all attributes together, as they last arrived
    of_attributes: dict[str, int | None]  # of each attribute, as it was last taken over


_received: WeakKeyDictionary[type, _Digests] = WeakKeyDictionary()


def remember(cls: type, attributes: dict[str, Any]) -> None:
    """Note the attributes with which a class first arrives."""
    # The class of an actor is left out, because its methods may refer to much data.
    if cls not in _received and not issubclass(cls, Actor):
        of_attributes = {name: _digest(value) for name, value in attributes.items()}
        _received[cls] = _Digests(_digest(attributes), of_attributes)


def follow_relayed(cls: type, attributes: dict[str, Any]) -> None:
    """Take over the program's changes from the `attributes` that another actor has sent."""
    remember(cls, attributes)
    if _CHANGES in attributes:
        follow(cls, attributes[_CHANGES])


def follow(cls: type, attributes: dict[str, Any]) -> None:
    """Take over those of the program's `attributes` that only the program has changed."""
    digests = _received.get(cls)
    if digests is None:
        remember(cls, attributes)
        return
    of_class = _digest(attributes)
    if of_class == digests.of_class:
        return
    digests.of_class = of_class
    for name, value in attributes.items():
        before = digests.of_attributes.get(name)
        in_program = _digest(value)
        if in_program == before:
            continue
        here = _digest(vars(cls)[name]) if name in vars(cls) else None
        if here == before:
            setattr(cls, name, value)
            setattr(cls, _CHANGES, {**vars(cls).get(_CHANGES, {}), name: value})
            digests.of_attributes[name] = in_program


def _digest(value: Any) -> int | None:
    """Return the digest of a value, or None if it cannot be pickled."""
    file = io.BytesIO()
    try:
        _pickler_class()(file).dump(value)
    except Exception:  # noqa: BLE001  # raised by the value's own code
        return None
    return hash(file.getvalue())


@cache
def _pickler_class() -> Any:
    class DigestPickler(code_pickler()):  # type: ignore[misc]  # cloudpickle has no types
        def reducer_override(self, value: Any) -> Any:
            # A method does not change when a class that it uses does.
            if isinstance(value, type):
                return id, (id(value),)
            return super().reducer_override(value)

    return DigestPickler
