"""Reads signatures and annotations, also the lazy ones of Python 3.14, which may name anything."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from inspect import Signature
from typing import Any

_LAZY: dict[str, Any] = {}
if sys.version_info >= (3, 14):
    from annotationlib import Format

    _LAZY["format"] = Format.FORWARDREF


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> Signature:
    """Return `inspect.signature`, with a `ForwardRef` for each lazy annotation that cannot be
    evaluated. Raises `TypeError` and `ValueError` if there is no signature.
    """
    options = {"annotation_format": _LAZY["format"]} if _LAZY else {}
    return inspect.signature(function, follow_wrapped=follow_wrapped, **options)


def annotations_of(target: Any) -> dict[str, Any]:
    """Return the annotations of a function, or those that a class itself has, unresolved."""
    try:
        return inspect.get_annotations(target, **_LAZY)
    except TypeError:  # this kind of object cannot have annotations
        return {}
