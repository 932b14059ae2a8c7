"""Lets `cloudpickle` send code that has lazy annotations (Python 3.14) or lazy imports (3.15).

By itself it fails for a function whose annotation cannot be evaluated, and it drops the annotations
of a class. Here annotations are evaluated as far as possible. A name that cannot be resolved is
sent as a `ForwardRef`.
"""

import types
from collections.abc import Callable
from types import FunctionType
from typing import Any, ForwardRef

from holon_actors.util.annotations import annotations_of

_COPIED = ("__qualname__", "__module__", "__doc__", "__kwdefaults__", "__dict__")


def reduce_lazy_code(value: Any, reduce: Callable[[Any], Any]) -> Any:
    """Return the result of a pickler's `reducer_override`. `reduce` is that of `cloudpickle`."""
    kind = type(value)
    if kind is FunctionType:
        return _reduced_function(value, reduce)
    if issubclass(kind, type):
        return _reduced_class(value, reduce)
    if kind is ForwardRef:  # a `ForwardRef` holds all globals of its module, which must not be sent
        return _forward_ref, (value.__forward_arg__, value.__forward_module__)
    if kind is getattr(types, "LazyImportType", None):
        return _same, (value.resolve(),)
    return reduce(value)


def _reduced_function(function: FunctionType, reduce: Callable[[Any], Any]) -> Any:
    """Reduce a function. If its annotations fail, reduce a copy that has them evaluated already."""
    try:
        return reduce(function)
    except Exception:  # an annotation may raise anything
        if getattr(function, "__annotate__", None) is None:
            raise
    copy = FunctionType(
        function.__code__,
        function.__globals__,
        function.__name__,
        function.__defaults__,
        function.__closure__,
    )
    for name in _COPIED:
        setattr(copy, name, getattr(function, name))
    copy.__annotations__ = annotations_of(function)
    return reduce(copy)


def _reduced_class(cls: type, reduce: Callable[[Any], Any]) -> Any:
    """Reduce a class, and add its evaluated annotations to the attributes that are sent."""
    reduced = reduce(cls)
    # The third item is the state of a class that is pickled by value. Its attributes come first.
    match reduced:
        case (_, _, (dict(attributes), _), *_) if vars(cls).get("__annotate_func__"):
            attributes.pop("__annotations_cache__", None)
            attributes["__annotations__"] = annotations_of(cls)
    return reduced


def _forward_ref(text: str, module: str | None) -> ForwardRef:
    return ForwardRef(text, module=module)


def _same(value: Any) -> Any:
    return value
