"""Records where the modules of flow files are, and passes that on to other processes.

A flow file need not be on `sys.path`, so its module cannot be imported by name in another process.
Pickles of its flows therefore record where it is. Worker processes import this module: keep it
light.

A *flow file* is a Python file that the user has named, as in `load_flow(path)`. The *place* of a
module is its file, or the directory of a package.
"""

import os
import sys
from importlib import import_module
from typing import Any, NamedTuple

_FINDERS = "holon_actors.flows.from_file"  # imported when needed, as it takes a while


class Place(NamedTuple):
    """Where the source of a module is."""

    path: str  # of the file, or of the directory of a package
    is_flow_file: bool  # the file was named by the user: no bytecode is written for it


# The place of each module, by its name. Like `sys.modules`, this belongs to the whole process.
PLACES: dict[str, Place] = {}


def import_roots() -> dict[str, str]:
    """Return the directory that contains the top-level package of each flow file, by its name."""
    return {
        name: place.path.rsplit(os.sep, name.count(".") + 1)[0] or os.sep
        for name, place in tuple(PLACES.items())
        if place.is_flow_file
    }


def places_named_in(data: bytes) -> dict[str, tuple[str, bool]] | None:
    """Return what `learn` needs in the process that unpickles `data`, or None if that is nothing.

    For small values this is faster than `with_places`.
    """
    if not any(name.encode() in data for name in PLACES):
        return None
    return _plain_places()


def learn(places: dict[str, tuple[str, bool]]) -> None:
    """Add the places of another process. A name that is in use here keeps its meaning."""
    for name, place in places.items():
        if name not in PLACES and name not in sys.modules:
            PLACES[name] = Place(*place)
    if _FINDERS not in sys.modules:
        import_module(_FINDERS)


def with_places(value: Any) -> Any:
    """Return what to pickle instead of `value`, so that the other process finds the modules of flow
    files by the names that they have here. Unpickling returns `value` itself.
    """
    return _WithPlaces(value) if PLACES else value


def share_with_children() -> None:
    """Let processes that `multiprocessing` starts from this one find the modules of flow files.

    They get a pickled copy of this process's `_config`, before any function that they shall call.
    Nothing public reaches them as early. Forked processes have all places anyway.
    """
    from multiprocessing.process import current_process  # noqa: PLC0415

    getattr(current_process(), "_config", {})["holon_places"] = _Places()


def portable(module_name: Any, qualified: Any) -> tuple[Any, Any]:
    """Return a module's name and a qualified name for a pickle. If the module is from a flow file,
    its name is pickled together with its place.
    """
    if module_name in PLACES:
        return _PortableName(module_name), qualified
    return module_name, qualified


class _WithPlaces:
    def __init__(self, value: Any) -> None:
        self._value = value

    def __reduce__(self) -> tuple[Any, ...]:
        # Arguments are unpickled in their order, so the places are known before the value is read.
        return _second, (_Places(), self._value)


class _Places:
    def __reduce__(self) -> tuple[Any, ...]:
        return learn, (_plain_places(),)


class _PortableName(str):
    __slots__ = ()

    def __reduce__(self) -> tuple[Any, ...]:
        return _name_here, (str(self), PLACES[self])


def _plain_places() -> dict[str, tuple[str, bool]]:
    return {name: (place.path, place.is_flow_file) for name, place in PLACES.items()}


def _second(_first: Any, second: Any) -> Any:
    """Return the second argument. The first is pickled only for the effect of unpickling it."""
    return second


def _name_here(module_name: str, place: Place) -> str:
    """Return the name that the module at `place` has in this process."""
    if PLACES.get(module_name) == place:
        return module_name
    name: str = import_module(_FINDERS).name_module(place.path, is_flow_file=place.is_flow_file)
    return name
