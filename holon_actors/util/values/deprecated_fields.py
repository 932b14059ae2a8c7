"""Reads the fields of a pydantic model without the warning of `Field(deprecated=...)`.

That warning is meant for the program's own code, and Holon reads every field.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any


@lru_cache(1024)
def getter_of(cls: Any) -> Callable[..., Any]:
    """Return what takes the place of `getattr` for the objects of a class. Mostly it is that."""
    fields = getattr(cls, "__pydantic_fields__", {})
    return _get_quietly if any(field.deprecated for field in fields.values()) else getattr


def get_field(value: Any, name: str, *default: Any) -> Any:
    """Return an attribute as `getattr` does."""
    return getter_of(value.__class__)(value, name, *default)


def set_field(value: Any, name: str, field: Any) -> None:
    """Set an attribute as `object.__setattr__` does, which a deprecated field refuses."""
    if getter_of(value.__class__) is not getattr and name in vars(value):
        vars(value)[name] = field
    else:
        object.__setattr__(value, name, field)


def _get_quietly(model: Any, name: str, *default: Any) -> Any:
    fields = getattr(model, "__dict__", {})
    return fields[name] if name in fields else getattr(model, name, *default)
