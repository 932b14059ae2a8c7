"""Pickles what passes between an actor's process and its system: its class and arguments, calls,
errors and events.

Classes and functions of the main script have come to the actor's process as code. On the way back
they stand for the originals. As code they would arrive as copies, with global variables of their
own, and `cloudpickle` would put the methods of the copy into the original class.
"""

from __future__ import annotations

import io
import pickle
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import fields
from functools import cache
from importlib import import_module
from importlib.machinery import PathFinder
from operator import attrgetter
from types import FunctionType
from typing import Any, NamedTuple

from holon_transports.codec import register_message
from holon_transports.codec.registry import REGISTRY

from holon_actors.actors.errors import RemoteError
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.supervision import Strategy
from holon_actors.actors.process.errors import UnpicklableActor
from holon_actors.interprocess.context_parts import code_dumps, code_pickler
from holon_actors.interprocess.error_parts import pack_error, type_name, unpack_error
from holon_actors.interprocess.module_places import PLACES, with_places
from holon_actors.util.user_errors import error_text

_TRACEBACK_CHARS = 16_000

_REPR_CHARS = 1_000


# Pickles the class and arguments of an actor for its process.
#
# Classes are sent by name if the process can import them, and else as code: classes of the main
# script or of a notebook, classes made in a function, and classes of a module that only this
# process can find. The message classes of such a module are sent along, as no import in the process
# would register them. Message classes made in functions are not.


class SpawnSpec(NamedTuple):
    """The arguments of `spawn`."""

    cls: type[Actor]
    args: tuple[Any, ...]
    kwargs: dict[str, Any] | None
    policy: Strategy  # for the actor's own children


def packed_spec(spawn_spec: SpawnSpec) -> bytes:
    """Return the spec as bytes. Raises `UnpicklableActor`."""
    module = spawn_spec.cls.__module__
    homeless = {"__main__"} if _can_be_imported(module) else {"__main__", module}
    try:
        with _as_code(module in homeless, module):
            return code_dumps(with_places((_messages_of(homeless), tuple(spawn_spec))))
    except Exception as error:  # user code may run, and raise anything, while pickling
        reason = f"{type(error).__name__}: {error}"
        raise UnpicklableActor(spawn_spec.cls.__qualname__, reason) from error


def unpacked_spec(data: bytes) -> SpawnSpec:
    """Return the spec that was packed, and register its message classes. Raises any error of
    importing the actor's module.
    """
    messages, parts = pickle.loads(data)  # noqa: S301  # of the process that has started this one
    for name, cls in messages:
        register_message(cls, name=name)
    return SpawnSpec(*parts)


def _messages_of(modules: set[str]) -> list[tuple[str, type]]:
    """Return the message classes of these modules, with their wire names."""
    found = ((name, REGISTRY.find(name)) for name in REGISTRY.names())
    return [
        (name, cls)
        for name, cls in found
        if cls is not None and cls.__module__ in modules and "<locals>" not in cls.__qualname__
    ]


@contextmanager
def _as_code(wanted: bool, module: str) -> Iterator[None]:
    """Have the classes and functions of a module pickled as code, if `wanted`."""
    import cloudpickle  # noqa: PLC0415  # takes a while to import

    loaded = sys.modules.get(module)
    if not wanted or module == "__main__" or loaded is None:
        yield  # cloudpickle decides correctly by itself
        return
    cloudpickle.register_pickle_by_value(loaded)
    try:
        yield
    finally:
        cloudpickle.unregister_pickle_by_value(loaded)


def _can_be_imported(module: str) -> bool:
    """Return whether a new process with this process's `sys.path` finds the module, or its
    package.
    """
    top = module.partition(".")[0]
    if top == "__main__":
        return False
    if top in PLACES:
        return True
    if top in sys.builtin_module_names or PathFinder.find_spec(top) is not None:
        return True
    editable = (f for f in sys.meta_path if getattr(f, "__name__", "") == "_EditableFinder")
    return any(finder.find_spec(top, None) is not None for finder in editable)


# Pickles errors for the way between an actor's process and its system, so that they keep their
# type.
#
# If an error cannot be pickled, a `RemoteError` describes the error instead.


def packed_error(error: BaseException) -> bytes:
    """Return an error as bytes. Never raises, whatever the error is."""
    packed = pack_error(error, "In the actor's process", _described)
    return pickle.dumps(packed or (pickle.dumps(_described(error)),))


def unpacked_error(data: bytes) -> BaseException:
    """Return the error that was packed, with its traceback in the other process as a note."""
    try:
        return unpack_error(pickle.loads(data))  # noqa: S301  # from the other process of this program
    except Exception as broken:  # noqa: BLE001  # its class may exist only in the other process
        return RemoteError("unknown", f"an error that cannot be deserialized here: {broken!r}", "")


def _described(error: BaseException) -> RemoteError:
    return RemoteError(type_name(error), error_text(error), _text_of(error))


def _text_of(error: BaseException) -> str:
    try:
        return "".join(traceback.format_exception(error))[-_TRACEBACK_CHARS:]
    except Exception as broken:  # noqa: BLE001  # a `__str__` of the user's
        return f"(formatting the traceback raised {type(broken).__name__})"


# Pickles events of a system for the process of an actor.
#
# A field that cannot be pickled, such as the message of a dead letter, is sent as text. Errors are
# sent as by `error_codec`.


def packed_event(event: Any) -> bytes:
    """Return an event or a signal, which are dataclasses, as bytes."""
    found = {field.name: getattr(event, field.name) for field in fields(event)}
    errors = {name: packed_error(v) for name, v in found.items() if isinstance(v, BaseException)}
    values = {name: _pickled(value) for name, value in found.items() if name not in errors}
    return pickle.dumps((type(event), values, errors))


def unpacked_event(data: bytes) -> Any:
    """Return the event that was packed."""
    cls, values, errors = pickle.loads(data)  # noqa: S301  # from the other process of this program
    found = {name: _unpickled(*value) for name, value in values.items()}
    return cls(**found, **{name: unpacked_error(error) for name, error in errors.items()})


def _pickled(value: Any) -> tuple[bytes, str]:
    try:
        return pickle.dumps(value), ""
    except Exception:  # noqa: BLE001  # user code may run, and raise anything, while pickling
        return b"", repr(value)[:_REPR_CHARS]


def _unpickled(data: bytes, text: str) -> Any:
    return pickle.loads(data) if data else text  # noqa: S301  # as above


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
