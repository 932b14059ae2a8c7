"""Converts Django's strings and choices, and rejects its models. Django is never imported here.

The *leaves* (`LEAVES`) are the types that msgpack packs without conversion: None, bool, int, float,
str and bytes.
"""

import copy
import dataclasses
import sys
from operator import is_
from typing import Any

from holon_transports.codec.classes.checks import LEAVES
from holon_transports.errors import CodecError

_FUNCTIONAL = "django.utils.functional"


def _is_subclass(cls: type, module: str, name: str) -> bool:
    return issubclass(cls, getattr(sys.modules.get(module), name, ()))


def is_django_string(cls: type) -> bool:
    """Return whether a class is that of a lazy string, or of a rendered template."""
    is_lazy = _is_subclass(cls, _FUNCTIONAL, "Promise") and hasattr(cls, "casefold")
    return is_lazy or _is_subclass(cls, "django.utils.safestring", "SafeString")


def is_choices(cls: type) -> bool:
    """Return whether a class is one of `TextChoices` or the like.

    A model's field holds either a member or its plain value, depending on how it was set. So if the
    class is not allowed, the codec sends the plain value of a member.
    """
    return _is_subclass(cls, "django.db.models.enums", "Choices")


def plain_string(value: object) -> str:
    """Return an exact `str`, which `str()` of a `SafeString` is not."""
    return str.__str__(str(value))


def reject_model(cls: type) -> None:
    """Raise `CodecError` for the class of a model instance or of a queryset."""
    if _is_subclass(cls, "django.db.models", "Model"):
        raise CodecError(
            f"an instance of the model {cls.__name__} cannot be serialized: pass its primary key"
            " (.pk), and load it where you need it"
        )
    if _is_subclass(cls, "django.db.models", "QuerySet"):
        raise CodecError(
            "a queryset cannot be serialized: pass the primary key of each row, as in"
            ' list(queryset.values_list("pk", flat=True))'
        )


def without_django_values(value: Any) -> Any:
    """Return a value with `str` in place of Django's strings. Raises `CodecError` for a model.

    The encoder does the same. But validation comes before it, and only the caller's thread has the
    active language.
    """
    if _FUNCTIONAL not in sys.modules:
        return value
    try:
        return _converted(value)
    except RecursionError:  # The encoder reports that the value is too deep.
        return value


def _converted(value: Any) -> Any:
    """Return the same object if nothing in it changes."""
    cls = type(value)
    if cls in LEAVES:
        return value
    if cls in (list, tuple, set, frozenset):
        items = _changed(value)
        return value if items is None else cls(items)
    if cls is dict:
        keys = _changed(value)
        items = _changed(value.values())
        if keys is None and items is None:
            return value
        return dict(zip(keys or value, items or value.values(), strict=True))
    if is_django_string(cls):
        return plain_string(value)
    # A lazy object such as `request.user` has the class of its model, but another type.
    reject_model(value.__class__)
    return _with_converted_fields(value) if dataclasses.is_dataclass(cls) else value


def _changed(items: Any) -> list[Any] | None:
    """Return the converted items, or None if none of them changes."""
    if LEAVES.issuperset(map(type, items)):
        return None
    converted = [_converted(item) for item in items]
    return None if all(map(is_, converted, items)) else converted


def _with_converted_fields(value: Any) -> Any:
    names = [field.name for field in dataclasses.fields(value) if hasattr(value, field.name)]
    items = _changed([getattr(value, name) for name in names])
    if items is not None:
        value = copy.copy(value)
        for name, item in zip(names, items, strict=True):
            object.__setattr__(value, name, item)
    return value
