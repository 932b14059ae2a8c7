"""Lets pydantic check `typing.TypedDict` on Python 3.11.

Before Python 3.12, pydantic accepts only the `TypedDict` of `typing_extensions`. Each class made
with that of `typing` gets a *twin*: the same keys and types, made with `typing_extensions`. When
pydantic asks the class for its schema (`__get_pydantic_core_schema__`), it gets that of the twin,
so the class can be anywhere in another type. On Python 3.12 and later nothing here is used.
"""

from __future__ import annotations

import types
from collections.abc import Iterator
from dataclasses import is_dataclass
from typing import (
    Annotated,
    Any,
    Generic,
    NotRequired,
    Required,
    get_args,
    get_origin,
    is_typeddict,
)

from holon_actors.typed_values.hints import resolved_hints

_HOOK = "__get_pydantic_core_schema__"


class _SchemaOfTwin:
    """The hook that pydantic calls. It is pickled without the twin, and makes another one."""

    def __init__(self) -> None:
        self._twin: Any = None

    def __call__(self, source: Any, handler: Any) -> Any:
        if self._twin is None:
            self._twin = _twin_of(get_origin(source) or source)
        arguments = get_args(source)
        # In a recursive type this returns a reference to the schema that is being made.
        return handler.generate_schema(self._twin[arguments] if arguments else self._twin)

    def __reduce__(self) -> tuple[type[_SchemaOfTwin], tuple[()]]:
        return _SchemaOfTwin, ()


def make_checkable(hint: Any) -> None:
    """Give each `typing.TypedDict` in `hint` the hook."""
    for found in _typed_dicts_in(hint, set()):
        if type(found).__module__ == "typing" and _HOOK not in vars(found):
            setattr(found, _HOOK, _SchemaOfTwin())


def _twin_of(original: Any) -> Any:
    import typing_extensions  # noqa: PLC0415 - comes with pydantic

    hints = resolved_hints(original)
    required = original.__required_keys__
    # Whether a key with an unresolved hint is required is not known: the hint may say it.
    keys = {
        key: _qualified(hints[key], key in required) if key in hints else NotRequired[Any]
        for key in original.__annotations__
    }
    body = {
        "__annotations__": keys,
        "__doc__": original.__doc__,
        "__module__": original.__module__,
        "__qualname__": original.__qualname__,
    }
    config = getattr(original, "__pydantic_config__", None)
    if config is not None:
        body["__pydantic_config__"] = config
    generic: Any = Generic
    variables = getattr(original, "__parameters__", ())
    bases = (typing_extensions.TypedDict, *([generic[variables]] if variables else []))
    return types.new_class(original.__name__, bases, {}, lambda namespace: namespace.update(body))


def _qualified(hint: Any, required: bool) -> Any:
    if _is_qualified(hint):
        return hint
    return Required[hint] if required else NotRequired[hint]


def _is_qualified(hint: Any) -> bool:
    """Return whether the hint itself says that its key is required, or that it is not."""
    origin = get_origin(hint)
    if origin is Annotated:
        return _is_qualified(get_args(hint)[0])
    return origin is Required or origin is NotRequired


def _typed_dicts_in(hint: Any, seen: set[int]) -> Iterator[Any]:
    if id(hint) in seen:
        return
    seen.add(id(hint))
    parts = [get_origin(hint), *get_args(hint)]
    if is_typeddict(hint):
        yield hint
    if isinstance(hint, list):  # the parameters of a Callable
        parts = hint
    elif _has_fields(hint):
        parts = list(resolved_hints(hint).values())
    elif hasattr(hint, "__supertype__") or hasattr(hint, "__value__"):  # NewType, TypeAliasType
        parts = [getattr(hint, "__supertype__", None) or hint.__value__]
    for part in parts:
        if part is not None:
            yield from _typed_dicts_in(part, seen)


def _has_fields(hint: Any) -> bool:
    return isinstance(hint, type) and (
        is_typeddict(hint) or is_dataclass(hint) or hasattr(hint, "_fields")
    )
