"""Pickles the class and arguments of an actor for its process.

Classes are sent by name if the process can import them, and else as code: classes of the main
script or of a notebook, classes made in a function, and classes of a module that only this process
can find. The message classes of such a module are sent along, as no import in the process would
register them. Message classes made in functions are not.
"""

from __future__ import annotations

import pickle
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.machinery import PathFinder
from typing import Any, NamedTuple

from holon_transports.codec import register_message
from holon_transports.codec.registry import REGISTRY

from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.supervision import Strategy
from holon_actors.actors.process.errors import UnpicklableActor
from holon_actors.interprocess.context_parts import code_dumps
from holon_actors.interprocess.module_places import PLACES, with_places

__all__ = ["SpawnSpec", "packed_spec", "unpacked_spec"]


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
