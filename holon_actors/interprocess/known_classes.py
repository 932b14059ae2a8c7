"""Unpickles data from another process without changing the classes that this one has already.

`cloudpickle` sends a class of the main script *as code*: with an id, and with copies of all its
attributes. A receiver that knows the id keeps its class, but overwrites the attributes with those
copies. That resets a counter in the class, and cuts its methods off from the script's globals.

`cloudpickle` has no option against this, so this module uses its private names. If they are
missing, data is unpickled in the usual way.
"""

import io
import os
import pickle
from collections.abc import Callable, MutableMapping
from functools import partial
from importlib import import_module
from typing import Any

_MODULE = "cloudpickle.cloudpickle"
_MODULE_BYTES = _MODULE.encode()


def loads(data: bytes, on_class: Callable[[type, dict[str, Any]], None] | None = None) -> Any:
    """Unpickle trusted data. Afterwards, `on_class` is called with each class that came as code,
    and the attributes that the sender has for it. Raises any error of unpickling.
    """
    if _MODULE_BYTES not in data:
        return pickle.loads(data)  # noqa: S301  # trusted: see processes.py
    unpickler = _Unpickler(data)
    try:
        value = unpickler.load()
    except BaseException:
        unpickler.forget_new_classes()
        raise
    if on_class is not None:
        for cls, attributes in unpickler.sent_attributes.items():
            on_class(cls, attributes)
    return value


def class_tables() -> tuple[MutableMapping[type, str], MutableMapping[Any, type]]:
    """Return the tables of `cloudpickle` that map classes to their ids, and ids to classes."""
    module = import_module(_MODULE)
    ids_by_class = getattr(module, "_DYNAMIC_CLASS_TRACKER_BY_CLASS", {})
    classes_by_id = getattr(module, "_DYNAMIC_CLASS_TRACKER_BY_ID", {})
    return ids_by_class, classes_by_id


def assign_id(cls: type) -> None:
    """Give a class its id now, so that processes that are forked later agree on it."""
    ids_by_class, classes_by_id = class_tables()
    class_id = ids_by_class.setdefault(cls, os.urandom(16).hex())
    classes_by_id[class_id] = cls


class _Unpickler(pickle.Unpickler):
    """Intercepts the two steps in which `cloudpickle` builds a class: it makes an empty class, and
    later fills in the attributes.
    """

    def __init__(self, data: bytes) -> None:
        super().__init__(io.BytesIO(data))
        self.sent_attributes: dict[type, dict[str, Any]] = {}
        self._known: set[type] = set()
        self._new_ids: list[str] = []
        _, self._classes_by_id = class_tables()

    def find_class(self, module: str, name: str) -> Any:
        target = super().find_class(module, name)
        if module == _MODULE and name in ("_make_skeleton_class", "_make_skeleton_enum"):
            return partial(self._make_class, target)
        if module == _MODULE and name == "_class_setstate":
            return partial(self._fill_class, target)
        return target

    def load(self) -> Any:
        try:
            return super().load()
        finally:
            # The memo refers back to this object, and that cycle would keep all values alive.
            self.memo.clear()

    def _make_class(self, make: Callable[..., type], *arguments: Any) -> type:
        *_, class_id, _extra = arguments
        cls = self._classes_by_id.get(class_id)
        if cls is None:
            self._new_ids.append(class_id)
            return make(*arguments)
        self._known.add(cls)
        return cls

    def _fill_class(self, fill: Callable[..., object], cls: type, state: Any) -> None:
        attributes, *_ = state
        self.sent_attributes[cls] = attributes
        if cls not in self._known:
            fill(cls, state)

    def forget_new_classes(self) -> None:
        """Keep the classes of a failed load, which may be incomplete, from counting as known."""
        for class_id in self._new_ids:
            self._classes_by_id.pop(class_id, None)
