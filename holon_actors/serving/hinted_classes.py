"""Allows the classes that a flow's type hints name to be sent and received, without `@message`.

Both ends do this for the flows that they serve or call. A class that no such hint names still has
to be registered, so a peer cannot make a process construct any other class.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

from holon_transports.codec.registry import REGISTRY, hinted_classes

from holon_actors.flows import Flow
from holon_actors.flows._function import FunctionBody
from holon_actors.typed_values.hints import hints_of

__all__ = ["allow_hinted_classes"]

_KEPT = "_hinted_classes"  # in a flow: its classes, and the registry's generation that has them


def allow_hinted_classes(flow: Flow[Any, Any]) -> None:
    """Allow the dataclasses, models, enums and named tuples in the hints of all stages of a flow,
    and in those of their fields. Repeated calls cost almost nothing.
    """
    classes, generation = flow.__dict__.get(_KEPT, (None, None))
    if generation == REGISTRY.generation:
        return
    if classes is None:
        classes = hinted_classes(_hints_in(flow))
    for cls in classes:  # again after a change, as another version of a file may have replaced them
        REGISTRY.add_hinted(cls)
    flow.__dict__[_KEPT] = classes, REGISTRY.generation


def _hints_in(flow: Flow[Any, Any]) -> Iterator[Any]:
    """Yield the hints of inputs and results. Resources are neither."""
    pending, seen = [flow], set()
    while pending:
        body = pending.pop().body
        if body in seen:
            continue
        seen.add(body)
        pending += [part.flow for part in body.parts]
        if not isinstance(body, FunctionBody):
            continue
        function = body.function
        while isinstance(function, partial):
            function = function.func
        if isinstance(function, Flow):
            pending.append(function)
            continue
        if isinstance(function, type):  # a constructor returns its class
            yield function
        yield from (hint for name, hint in hints_of(function).items() if name not in body.needs)
