"""Lets a list stay a list under the hint `Iterable[...]`, of which pydantic makes an iterator.

An iterator can be read only once, so it could not be stored, sent or passed to a retry. The items
of a built-in collection are therefore validated at once. Any other iterable, which may be endless,
is still validated while it is read.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, MappingView
from contextlib import suppress
from functools import partial
from typing import Any, get_args, get_origin

from holon_actors.util.core_schemas import with_parts

__all__ = ["with_collections"]


def with_collections(schema: Any, hint: Any, *, for_json: bool = False) -> Any:
    """Return a pydantic core schema that makes no iterators of collections. It is `schema` itself
    if there are no iterables in it, or if the hint asks for a `Generator`. With `for_json`, it is
    for `validate_json`.
    """
    return schema if _has_generator(hint) else _eager(schema, for_json)


def _has_generator(hint: Any) -> bool:
    return (get_origin(hint) or hint) is Generator or any(map(_has_generator, get_args(hint)))


def _eager(schema: dict[str, Any], for_json: bool) -> Any:
    inner = with_parts(schema, partial(_eager, for_json=for_json))
    if schema["type"] != "generator":
        return inner
    inner = dict(inner)
    ref = {"ref": inner.pop("ref")} if "ref" in inner else {}
    # Behind a function that wraps it, a schema would no longer see its input as JSON.
    kind, call = ("function-after", list) if for_json else ("function-wrap", _iterable)
    function = {"type": "no-info", "function": call}
    return {"type": kind, "function": function, "schema": inner, **ref}


def _iterable(value: Any, validate: Callable[[Any], Any]) -> Any:
    lazy = validate(value)
    if not isinstance(value, list | tuple | set | frozenset | deque | dict | MappingView):
        return lazy
    items = list(lazy)
    if type(value) in (tuple, set, frozenset):  # as a list, a set would get an arbitrary order
        with suppress(TypeError):  # the validated items are not hashable
            return type(value)(items)
    return items
