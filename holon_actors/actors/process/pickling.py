"""Pickles what passes between an actor's process and its system, other than messages.

That is the actor's class and arguments, errors, events, and the arguments of calls to the system.
Unpickling is safe here, because both processes belong to one program, and nobody else can write to
the pipe between them.

A class is sent *by name* if the process can import it. Otherwise `cloudpickle` sends it *as code*.
That applies to classes of the main script or a notebook, classes made in a function, and classes of
a module that only this process can find.

The process may send such a class or function back, as an argument of `self.system.spawn` for
example. It must then arrive as the original. Sent as code again, it would arrive as a copy with its
own global variables, and `cloudpickle` would put the methods of the copy into the original class.
"""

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
from holon_actors.interprocess import known_classes
from holon_actors.interprocess.context_parts import code_dumps, code_pickler
from holon_actors.interprocess.error_parts import pack_error, type_name, unpack_error
from holon_actors.interprocess.module_places import PLACES, with_places
from holon_actors.interprocess.processes import advise_on_load_error
from holon_actors.util.user_errors import error_text

_TRACEBACK_CHARS = 16_000

_REPR_CHARS = 1_000


# --- the class and the arguments of an actor ---


class SpawnSpec(NamedTuple):
    """The arguments of `spawn`."""

    cls: type[Actor]
    args: tuple[Any, ...]
    kwargs: dict[str, Any] | None
    policy: Strategy  # The strategy that the actor applies to its own children.


def packed_spec(spawn_spec: SpawnSpec) -> bytes:
    """Return the spec as bytes. Raises `UnpicklableActor`."""
    module = spawn_spec.cls.__module__
    # The process cannot import these modules, so nothing there would register their message
    # classes. Those classes are therefore sent along.
    unimportable = {"__main__"} if _can_be_imported(module) else {"__main__", module}
    try:
        with _as_code(module in unimportable, module):
            return code_dumps(with_places((_messages_of(unimportable), tuple(spawn_spec))))
    except Exception as error:  # Pickling runs user code, which may raise anything.
        reason = f"{type(error).__name__}: {error}"
        raise UnpicklableActor(spawn_spec.cls.__qualname__, reason) from error


def unpacked_spec(data: bytes) -> SpawnSpec:
    """Return the spec that was packed, and register its message classes. Raises any error of
    importing the actor's module.
    """
    try:
        messages, parts = known_classes.loads(data)
    except AttributeError as error:
        if advice := advise_on_load_error(type(error).__name__, str(error)):
            error.args = (f"{error}. {advice}",)
        raise
    for name, cls in messages:
        register_message(cls, name=name)
    return SpawnSpec(*parts)


def _messages_of(modules: set[str]) -> list[tuple[str, type]]:
    """Return the message classes of these modules, with their wire names."""
    registered = ((name, REGISTRY.find(name)) for name in REGISTRY.names())
    return [
        (name, cls)
        for name, cls in registered
        if cls is not None and cls.__module__ in modules and "<locals>" not in cls.__qualname__
    ]


@contextmanager
def _as_code(is_needed: bool, module: str) -> Iterator[None]:
    """Have the classes and functions of a module pickled as code, if `is_needed`."""
    import cloudpickle  # noqa: PLC0415  # It is slow to import.

    loaded = sys.modules.get(module)
    if not is_needed or module == "__main__" or loaded is None:
        yield  # In these cases cloudpickle decides correctly by itself.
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
    # `PLACES` has modules whose location is sent along with the pickle.
    if top in PLACES:
        return True
    if top in sys.builtin_module_names or PathFinder.find_spec(top) is not None:
        return True
    editable = (
        finder for finder in sys.meta_path if getattr(finder, "__name__", "") == "_EditableFinder"
    )
    return any(finder.find_spec(top, None) is not None for finder in editable)


# --- errors ---


def packed_error(error: BaseException) -> bytes:
    """Return an error as bytes, or else a `RemoteError` that describes it. Never raises."""
    packed = pack_error(error, "In the actor's process", _to_remote_error)
    return pickle.dumps(packed or (pickle.dumps(_to_remote_error(error)),))


def unpacked_error(data: bytes) -> BaseException:
    """Return the error that was packed, with its traceback in the other process as a note."""
    try:
        return unpack_error(pickle.loads(data))  # noqa: S301  # Our other process sent it.
    except Exception as broken:  # noqa: BLE001  # The class may exist only in the other process.
        return RemoteError("unknown", f"an error that cannot be deserialized here: {broken!r}", "")


def _to_remote_error(error: BaseException) -> RemoteError:
    return RemoteError(type_name(error), error_text(error), _text_of(error))


def _text_of(error: BaseException) -> str:
    try:
        return "".join(traceback.format_exception(error))[-_TRACEBACK_CHARS:]
    except Exception as broken:  # noqa: BLE001  # The user's `__str__` may raise anything.
        return f"(formatting the traceback raised {type(broken).__name__})"


# --- events ---


def packed_event(event: Any) -> bytes:
    """Return an event or a signal, which are dataclasses, as bytes.

    A field that cannot be pickled, such as the message of a dead letter, is sent as its `repr`.
    """
    values = {}
    errors = {}
    for field in fields(event):
        value = getattr(event, field.name)
        if isinstance(value, BaseException):
            errors[field.name] = packed_error(value)
        else:
            values[field.name] = _pickled(value)
    return pickle.dumps((type(event), values, errors))


def unpacked_event(data: bytes) -> Any:
    """Return the event that was packed."""
    cls, packed_values, packed_errors = pickle.loads(data)  # noqa: S301  # Our process sent it.
    values = {name: _unpickled(*value) for name, value in packed_values.items()}
    errors = {name: unpacked_error(error) for name, error in packed_errors.items()}
    return cls(**values, **errors)


def _pickled(value: Any) -> tuple[bytes, str]:
    """Return the pickle of a value and "", or else no bytes and the value's `repr`."""
    try:
        return pickle.dumps(value), ""
    except Exception:  # noqa: BLE001  # Pickling runs user code, which may raise anything.
        return b"", repr(value)[:_REPR_CHARS]


def _unpickled(data: bytes, text: str) -> Any:
    return pickle.loads(data) if data else text  # noqa: S301  # Our other process sent it.


# --- calls from the process to its system ---


def packed_arguments(name: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
    """Return the arguments of the call `name` as bytes. Raises `UnpicklableActor`."""
    file = io.BytesIO()
    try:
        _pickler()(file, protocol=pickle.HIGHEST_PROTOCOL).dump(with_places((args, kwargs)))
    except Exception as error:  # Pickling runs user code, which may raise anything.
        subject = next((arg.__qualname__ for arg in args if isinstance(arg, type)), name)
        raise UnpicklableActor(subject, f"{type(error).__name__}: {error}") from error
    return file.getvalue()


def unpacked_arguments(data: bytes) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Return the arguments that were packed. Raises any error of importing their modules."""
    args, kwargs = known_classes.loads(data)
    return args, kwargs


@cache
def _pickler() -> Any:
    """Return a pickler class that sends what came as code back as a reference to its original."""

    class ReturningPickler(code_pickler()):  # type: ignore[misc]  # cloudpickle has no types.
        def reducer_override(self, obj: Any) -> Any:
            if isinstance(obj, type | FunctionType) and _came_as_code(obj):
                if isinstance(obj, type):
                    ids_by_class, _ = known_classes.class_tables()
                    return _class, (ids_by_class.get(obj), code_dumps(obj))
                if "<" not in obj.__qualname__:  # "<lambda>" and "<locals>" cannot be looked up.
                    return _function, (obj.__module__, obj.__qualname__)
            return super().reducer_override(obj)

    return ReturningPickler


def _came_as_code(obj: Any) -> bool:
    """Return whether this process got a class or function as code, and not by an import."""
    return obj.__module__ == "__main__" or obj.__module__ not in sys.modules


def _function(module: str, name: str) -> Any:
    return attrgetter(name)(import_module(module))


def _class(number: str | None, code: bytes) -> Any:
    """Return the original class with this id, or a copy from `code` if it no longer exists."""
    _, classes_by_id = known_classes.class_tables()
    original = classes_by_id.get(number)
    if original is not None:
        return original
    return known_classes.loads(code)
