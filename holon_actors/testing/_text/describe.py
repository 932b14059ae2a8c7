"""Short texts for values, the same in every process and on every version of Python.

They contain no memory address and no hash, and do not depend on the order of a set.
"""

import dataclasses
import enum
import re
from collections.abc import Callable, Iterable
from typing import Any

from holon_actors.actors.kernel.ref import ActorRef

_ADDRESS = re.compile(r"0x[0-9a-fA-F]+")
_TEXT_MAX = 60
_LINE_MAX = 200
_ITEMS_MAX = 6
_DEPTH_MAX = 3
_PLAIN = (bool, int, float, complex, type(None))


def describe_ref(ref: Any) -> str:
    """Return the name of an actor: `ada@bank` for the top-level actor ada, `pool/ada@bank` for a
    child.
    """
    if ref is None:
        return "outside"
    if isinstance(ref, str):
        return ref
    address = ref.address
    return f"{address.path.removeprefix('/user/')}@{address.system}"


def describe(value: Any, depth: int = 0) -> str:
    """Return a short text for a value."""
    if isinstance(value, enum.Enum):
        return f"{type(value).__name__}.{value.name}"
    if isinstance(value, _PLAIN):
        return repr(value)
    if isinstance(value, str | bytes | bytearray):
        return _cut(repr(value))
    if isinstance(value, ActorRef):
        return describe_ref(value)
    if isinstance(value, BaseException):
        return _cut(_ADDRESS.sub("0x..", f"{type(value).__name__}: {_text_of(str, value)}"))
    if isinstance(value, type):
        return value.__name__
    if depth >= _DEPTH_MAX:
        return f"{type(value).__name__}(..)"
    return _composite(value, depth + 1)


def stable_line(text: str) -> str:
    """Return the start of a text's first line, without memory addresses."""
    first_line, _, _ = text.partition("\n")
    return _ADDRESS.sub("0x..", first_line)[:_LINE_MAX]


def _composite(value: Any, depth: int) -> str:
    name = type(value).__name__
    if dataclasses.is_dataclass(value):
        # An untraced field, such as a node's version, would change the fingerprints of runs.
        fields = [f for f in dataclasses.fields(value) if f.metadata.get("traced", True)]
        if len(fields) == 1:
            return f"{name}({describe(getattr(value, fields[0].name), depth)})"
        parts = (f"{f.name}={describe(getattr(value, f.name, '?'), depth)}" for f in fields)
        return f"{name}({_joined(parts)})"
    if isinstance(value, dict):
        parts = (f"{describe(k, depth)}: {describe(v, depth)}" for k, v in value.items())
        return "{" + _joined(parts) + "}"
    if isinstance(value, set | frozenset):
        return "{" + _joined(sorted(describe(item, depth) for item in value)) + "}"
    if isinstance(value, list | tuple):
        inner = _joined(describe(item, depth) for item in value)
        return f"[{inner}]" if isinstance(value, list) else f"({inner})"
    if getattr(type(value), "__repr__", None) is object.__repr__:
        return f"<{name}>"
    return _cut(_ADDRESS.sub("0x..", _text_of(repr, value)))


def _text_of(write: Callable[[Any], str], value: Any) -> str:
    """Return the text that a class of the program gives for its value. If that fails, the text says
    so, as a bug in `__repr__` must not prevent a report.
    """
    try:
        return write(value)
    except Exception as error:  # noqa: BLE001
        return f"<{type(value).__name__}, whose {write.__name__} raises {type(error).__name__}>"


def _joined(texts: Iterable[str]) -> str:
    parts: list[str] = []
    for text in texts:
        if len(parts) == _ITEMS_MAX:
            parts.append("..")
            break
        parts.append(text)
    return ", ".join(parts)


def _cut(text: str) -> str:
    text = text if len(text) <= _TEXT_MAX else text[: _TEXT_MAX - 2] + ".."
    return text.replace("\n", "\\n")
