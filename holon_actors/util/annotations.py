"""Reads signatures and annotations, which may name what is not defined."""

import inspect
from annotationlib import Format, get_annotations
from collections.abc import Callable
from inspect import Signature
from typing import Any


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> Signature:
    """Return `inspect.signature`, with a `ForwardRef` for each lazy annotation that cannot be
    evaluated. Raises `TypeError` and `ValueError` if there is no signature.
    """
    return inspect.signature(
        function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
    )


def annotations_of(target: Any) -> dict[str, Any]:
    """Return the annotations of a function, or those that a class itself has, unresolved."""
    try:
        return get_annotations(target, format=Format.FORWARDREF)
    except TypeError:  # this kind of object cannot have annotations
        return {}
