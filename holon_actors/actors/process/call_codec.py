"""Pickles the arguments of calls that an actor's process makes in the system's process.

Classes and functions of the main script have come to the actor's process as code. On the way back
they stand for the originals. As code they would arrive as copies, with global variables of their
own, and `cloudpickle` would put the methods of the copy into the original class.
"""

from __future__ import annotations

import io
import pickle
import sys
from functools import cache
from importlib import import_module
from operator import attrgetter
from types import FunctionType
from typing import Any

from holon_actors.actors.process.errors import UnpicklableActor
from holon_actors.interprocess.context_parts import code_dumps, code_pickler
from holon_actors.interprocess.module_places import with_places

__all__ = ["packed_arguments", "unpacked_arguments"]


def packed_arguments(name: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
    """Return the arguments of the call `name` as bytes. Raises `UnpicklableActor`."""
    file = io.BytesIO()
    try:
        _pickler()(file, protocol=pickle.HIGHEST_PROTOCOL).dump(with_places((args, kwargs)))
    except Exception as error:  # user code may run, and raise anything, while pickling
        what = next((each.__qualname__ for each in args if isinstance(each, type)), name)
        raise UnpicklableActor(what, f"{type(error).__name__}: {error}") from error
    return file.getvalue()


def unpacked_arguments(data: bytes) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Return the arguments that were packed. Raises any error of importing their modules."""
    args, kwargs = pickle.loads(data)  # noqa: S301  # of a process of this program
    return args, kwargs


@cache
def _pickler() -> Any:
    class ReturningPickler(code_pickler()):  # type: ignore[misc]  # cloudpickle has no types
        def reducer_override(self, obj: Any) -> Any:
            if isinstance(obj, type | FunctionType) and _came_as_code(obj):
                if isinstance(obj, type):
                    return _class, (_ids_of_classes()[0].get(obj), code_dumps(obj))
                if "<" not in obj.__qualname__:  # as in "<lambda>" and "<locals>"
                    return _function, (obj.__module__, obj.__qualname__)
            return super().reducer_override(obj)

    return ReturningPickler


def _came_as_code(obj: Any) -> bool:
    return obj.__module__ == "__main__" or obj.__module__ not in sys.modules


def _function(module: str, name: str) -> Any:
    return attrgetter(name)(import_module(module))


def _class(number: str | None, code: bytes) -> Any:
    """Return the class that was sent as code under this number, if it still exists here."""
    found = _ids_of_classes()[1].get(number)
    return pickle.loads(code) if found is None else found  # noqa: S301  # as above


def _ids_of_classes() -> tuple[Any, Any]:
    """Return the numbers that `cloudpickle` gives to classes, and the classes by their numbers."""
    from cloudpickle import cloudpickle  # noqa: PLC0415  # slow to import

    names = "_DYNAMIC_CLASS_TRACKER_BY_CLASS", "_DYNAMIC_CLASS_TRACKER_BY_ID"
    by_class, by_id = (getattr(cloudpickle, name, {}) for name in names)
    return by_class, by_id
