"""Finds the unions in type hints, where the fields of a value do not tell its class."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin

from holon_transports.codec.registry import hinted_classes

from holon_actors.flows import Flow
from holon_actors.flows._function import FunctionBody
from holon_actors.flows.requirements import stages_of
from holon_actors.typed_values.hints import resolved_hints


def hints_by_field(cls: Any) -> dict[str, Any]:
    """Return the hints of the fields of a class, with the constraints of a model's."""
    if not hasattr(cls, "model_fields"):
        return resolved_hints(cls)
    return {
        name: Annotated[(each.annotation, *each.metadata)] if each.metadata else each.annotation
        for name, each in cls.model_fields.items()
    }


def choices_of(hint: Any) -> tuple[Any, ...]:
    """Return the choices of a union, or none for another hint."""
    return get_args(hint) if get_origin(hint) in (Union, UnionType) else ()


def hints_within(hint: Any) -> list[Any]:
    """Return a hint and all its parts, also those in the fields of its classes."""
    classes = hinted_classes([hint])
    found = [hint, *(each for cls in classes for each in hints_by_field(cls).values())]
    for each in found:
        found += get_args(each)
    return found


def classes_in_unions(flow: Flow[Any, Any]) -> frozenset[type]:
    """Return the classes that share a union in the parameters of a flow. It is computed once."""
    found: frozenset[type] | None = flow.__dict__.get("_classes_in_unions")
    if found is None:
        found = frozenset()
        with suppress(Exception):  # a hint that cannot be resolved is not checked either
            found = frozenset(_classes_in_unions(flow))
        flow.__dict__["_classes_in_unions"] = found
    return found


def _classes_in_unions(flow: Flow[Any, Any]) -> Iterator[type]:
    bodies = [each.body for each in stages_of(flow) if isinstance(each.body, FunctionBody)]
    named = (each for body in bodies for each in body.contract.hints.items())
    hints = [hint for name, hint in named if name != "return"]
    classes = hinted_classes(hints)
    for part in (each for hint in hints for each in hints_within(hint)):
        choices = [cls for cls in choices_of(part) if cls in classes]
        yield from choices if len(choices) > 1 else ()
