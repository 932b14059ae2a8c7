"""Pickles code and values as Dask and Ray do. Holon's own links and stores never carry these.

A *reference* is Ray's handle for an object or an actor. Ray has to serialize it itself, to tell the
receiver its owner and to keep its target alive. So a pickle has only the position of each
reference in a list, and that list is sent beside the pickle.
"""

import io
import pickle
import sys
from collections.abc import Callable
from functools import cache, partial
from typing import Any

from holon_actors.interprocess import module_places
from holon_actors.interprocess.context_parts import code_pickler

_REFERENCE_CLASSES = (
    ("ray", "ObjectRef"),
    ("ray.actor", "ActorHandle"),
    ("ray.util.client.common", "ClientActorHandle"),
)


@cache
def backend_pickler() -> Any:
    """Return the class of picklers. It is made at first use, as cloudpickle is slow to import."""

    class BackendPickler(code_pickler()):  # type: ignore[misc]  # cloudpickle has no types
        def __init__(self) -> None:
            self.references: list[Any] = []
            self._reference_classes = _reference_classes()
            self._ray_reducers = _ray_reducers()
            self._file = io.BytesIO()
            super().__init__(self._file, protocol=pickle.HIGHEST_PROTOCOL)

        def dumps(self, value: Any) -> bytes:
            """Return the pickle of a value. A pickler is good for one call."""
            self.dump(value)
            return self._file.getvalue()

        def persistent_id(self, value: Any) -> Any:
            if not issubclass(type(value), self._reference_classes):
                return None
            self.references.append(value)
            # The text has Ray's id, so that pickles with different references differ.
            return len(self.references) - 1, repr(value)

        def reducer_override(self, value: Any) -> Any:
            cls = type(value)
            if isinstance(value, str) and cls.__module__ == module_places.__name__:
                # Send the plain name: in the cluster, the module may be in another place.
                return str, (str(value),)
            if cls in self._ray_reducers and cls not in self.dispatch_table:
                return self._ray_reducers[cls](value)
            reduced = super().reducer_override(value)
            match value, reduced:
                case type(), (build, arguments, state, None, None, set_state):
                    return build, arguments, state, None, None, partial(_fill_class, set_state)
            return reduced

    return BackendPickler


def unpickle(data: bytes, references: list[Any]) -> Any:
    """Return the value of a pickle that a `backend_pickler` has made."""
    return _Unpickler(data, references).load()


class _Unpickler(pickle.Unpickler):
    def __init__(self, data: bytes, references: list[Any]) -> None:
        super().__init__(io.BytesIO(data))
        self._references = references

    def persistent_load(self, pid: Any) -> Any:
        position, _ = pid
        return self._references[position]


def _reference_classes() -> tuple[type, ...]:
    """Return the classes of references, without importing Ray."""
    classes = (getattr(sys.modules.get(module), name, None) for module, name in _REFERENCE_CLASSES)
    return tuple(cls for cls in classes if cls is not None)


def _ray_reducers() -> Any:
    """Return Ray's reducers by class, which include those of `ray.util.register_serializer`."""
    pickler = getattr(sys.modules.get("ray.cloudpickle"), "CloudPickler", None)
    return {} if pickler is None else pickler.dispatch_table


def _fill_class(set_state: Callable[[type, Any], object], cls: type, state: Any) -> None:
    """Give an unpickled class its attributes, unless it has come back to the script that has it.

    cloudpickle would replace its methods with copies, which no longer see the script's globals.
    """
    if getattr(sys.modules.get(cls.__module__), cls.__name__, None) is not cls:
        set_state(cls, state)
