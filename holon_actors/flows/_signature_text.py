"""Signatures as text for people: types without the names of their modules.

Module names do not help the reader, least of all those that stand for a file (see `from_file`).
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from inspect import Parameter, Signature, formatannotation
from typing import Annotated, Any, get_origin

# Matches a quoted text, which is kept, a dotted name, or the mark of a type variable.
_NAMES = re.compile(r"""('[^']*'|"[^"]*")|(?:(?:[^\W\d]\w*|<locals>)\.)+([^\W\d]\w*)|~""")
_ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+")  # differs between processes
_FORWARD_REF = re.compile(r"""ForwardRef\((['"])(.*?)\1(?:, \w+=[^,()]*)*\)""")


@dataclass(frozen=True, slots=True)
class _Shown:
    """An object whose `repr` is `text`, to put into a signature."""

    text: str

    def __repr__(self) -> str:
        return self.text


def signature_text(signature: Signature) -> str:
    """Return the text of a signature: `(days: list[package.module.Day])` becomes `(days:
    list[Day])`.
    """
    shown = [_parameter(parameter) for parameter in signature.parameters.values()]
    returns = _annotation(signature.return_annotation)
    return str(Signature(shown, return_annotation=returns))


def _parameter(parameter: Parameter) -> Parameter:
    default = parameter.default
    if default is not Parameter.empty:
        default = _Shown(_default(default))
    return parameter.replace(annotation=_annotation(parameter.annotation), default=default)


def _default(value: Any) -> str:
    return value.__name__ if isinstance(value, type) else _ADDRESS.sub("", repr(value))


def _annotation(annotation: Any) -> Any:
    if annotation is Signature.empty:
        return annotation
    if get_origin(annotation) is Annotated:
        annotation = annotation.__origin__
    text = annotation if isinstance(annotation, str) else formatannotation(annotation)
    text = _FORWARD_REF.sub(r"\2", text)
    return _Shown(_NAMES.sub(lambda found: found[1] or found[2] or "", text))
