"""Allows the classes that a flow's type hints name to be sent and stored, without `@message`.

Both ends do this for the flows that they serve or call. A class that no such hint names still has
to be registered, so a peer cannot make a process construct any other class.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Self, is_typeddict

from holon_transports.codec.registry import REGISTRY, allowed_classes
from holon_transports.codec.stored import REGISTRY_LOCK

from holon_actors.flows import Flow
from holon_actors.flows._callables import without_partials
from holon_actors.flows._function import FunctionBody
from holon_actors.flows.requirements import stages_of
from holon_actors.typed_values.hints import mentions, signature_of

__all__ = ["allow_classes", "allow_hinted_classes", "hints_digest"]

# In a flow, by `owners`: its classes, and the registry's generation that has them.
_KEPT = "_hinted_classes", "_hinted_classes_and_owners"
_SELF: Any = Self


def allow_hinted_classes(flow: Flow[Any, Any], *, owners: bool = False) -> None:
    """Allow the dataclasses, models, enums and named tuples in the hints of all stages of a flow,
    and in those of their fields. Repeated calls cost almost nothing.

    With `owners`, also allow the class of each method and callable object, which no hint names.
    """
    classes, generation = flow.__dict__.get(_KEPT[owners], (None, None))
    if generation == REGISTRY.generation:
        return
    if classes is None:
        classes = allowed_classes(_hints_in(flow, owners))
    # Again after a change, as another version of a file may have replaced them.
    flow.__dict__[_KEPT[owners]] = classes, allow_classes(classes)


def allow_classes(classes: list[type]) -> int:
    """Allow some `allowed_classes`. Returns the generation of the registry that has them."""
    with REGISTRY_LOCK:
        for cls in classes:
            REGISTRY.add_hinted(cls)
        return REGISTRY.generation


def hints_digest(flow: Flow[Any, Any]) -> int:
    """Return a number that changes with the hints of a flow, and the fields of their classes."""
    hints = list(_hints_in(flow, owners=False))
    texts = [*map(repr, hints)]
    for cls in (*allowed_classes(hints), *filter(is_typeddict, hints)):
        with suppress(Exception):  # an annotation is any expression
            fields = cls.__annotations__ if is_typeddict(cls) else getattr(cls, "__members__", None)
            texts.append(repr(fields or signature_of(cls)))
    return zlib.crc32(ascii(texts).encode())


def _hints_in(flow: Flow[Any, Any], owners: bool) -> Iterator[Any]:
    """Yield the hints of inputs and results. Resources are neither."""
    for body in dict.fromkeys(stage.body for stage in stages_of(flow)):
        if not isinstance(body, FunctionBody):
            continue
        function = without_partials(body.function)
        if isinstance(function, Flow):
            yield from _hints_in(function, owners)
            continue
        hints: list[Any] = []
        with suppress(Exception):  # an annotation is any expression
            hints += body.contract.hints.values()
        yield from hints
        owner = getattr(function, "__self__", function)
        # A constructor returns its class.
        if owners or isinstance(function, type) or any(mentions(hint, _SELF) for hint in hints):
            yield owner if isinstance(owner, type) else type(owner)
