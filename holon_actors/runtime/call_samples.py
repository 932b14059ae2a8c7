"""A failed or slow call that is kept for the dashboard.

A sample refers to neither the input nor the frames of the call, so it keeps no large value alive.
"""

from __future__ import annotations

import re
import reprlib
from collections.abc import Iterable
from dataclasses import asdict, dataclass, is_dataclass
from enum import Enum
from functools import cached_property
from itertools import islice
from traceback import TracebackException
from typing import Any

from holon_actors.flows.inputs import NO_INPUT, CallArguments
from holon_actors.flows.schema import ExternalInput
from holon_actors.runtime.trace import Span
from holon_actors.util.hidden_fields import shown_fields

__all__ = ["HIDDEN", "CallSample", "input_text"]

HIDDEN = "<hidden>"
_INPUT_MAX = 4_000  # characters
_ERROR_MAX = 500
_TRACEBACK_MAX = 30_000
_FRAME = re.compile(r'File "(.+)", line (\d+), in (.+)(?:\n[ |]{4,}(?!File ")(\S.*))?')
_OWN = __file__.rpartition("runtime")[0]
_LIBRARY = re.compile(r"[/\\](?:site-packages|lib[/\\]python3\.\d+)[/\\]|^<")
_SHORT_REPRS = ("datetime", "decimal", "fractions", "ipaddress", "pathlib", "uuid")


@dataclass
class CallSample:
    """One call. `ended` is on the engine's clock; `spans` is None if the call was not traced."""

    number: int
    flow: str
    ended: float
    took_s: float
    input: str
    spans: Iterable[Span] | None
    error: TracebackException | None = None
    error_type: str = ""
    job: str | None = None

    @cached_property
    def traceback(self) -> str:
        """The traceback as Python prints it, or ""."""
        return "" if self.error is None else _valid("".join(self.error.format())[-_TRACEBACK_MAX:])

    @cached_property
    def summary(self) -> dict[str, Any]:
        """What a list of calls shows, as the types of JSON."""
        message = "" if self.error is None else _valid(str(self.error)[:_ERROR_MAX])
        return {
            "number": self.number,
            "flow": self.flow,
            "ended": self.ended,
            "took_s": self.took_s,
            "error": f"{self.error_type}: {message}" if message else self.error_type,
            "raised": _raising_line(self.traceback),
            "traced": self.spans is not None,
            "job": self.job,
        }

    def describe(self, *, with_input: bool) -> dict[str, Any]:
        """Return everything as the types of JSON."""
        spans = [
            asdict(span) | {"error": span.error and _valid(span.error[:_ERROR_MAX])}
            for span in self.spans or ()
        ]
        found = {**self.summary, "traceback": self.traceback, "spans": spans}
        return found | {"input": self.input} if with_input else found


def _valid(text: str) -> str:
    """Escape lone surrogates, which cannot be sent to another process."""
    return text.encode(errors="backslashreplace").decode()


def _raising_line(traceback: str) -> dict[str, Any] | None:
    """Return the innermost frame of the application, or else of a library. It is read from the
    text, as the traceback of a worker process is a note.
    """
    frames = [frame for frame in _FRAME.findall(traceback) if not frame[0].startswith(_OWN)]
    frames = [frame for frame in frames if not _LIBRARY.search(frame[0])] or frames
    if not frames:
        return None
    file, line, function, code = frames[-1]
    return {"file": file, "line": int(line), "function": function, "code": code}


class _InputRepr(reprlib.Repr):
    """Takes a short time for a value of any size, and calls no `__repr__` of the application."""

    def __init__(self) -> None:
        super().__init__()
        self.maxdict = self.maxlist = self.maxtuple = self.maxset = 20
        self.maxstring = self.maxother = 500
        self._left = 200  # values

    def repr1(self, x: Any, level: int) -> str:
        self._left -= 1
        return super().repr1(x, level) if self._left > 0 else "..."

    def repr_dict(self, x: dict[Any, Any], level: int) -> str:
        return super().repr_dict(dict(islice(x.items(), self.maxdict + 1)), level)  # it sorts

    def repr_set(self, x: set[Any], level: int) -> str:
        return super().repr_set(set(islice(x, self.maxset + 1)), level)

    def repr_frozenset(self, x: frozenset[Any], level: int) -> str:
        return super().repr_frozenset(frozenset(islice(x, self.maxset + 1)), level)

    def repr_instance(self, x: Any, level: int) -> str:
        kind = type(x)
        if x is None or kind in (bool, float) or kind.__module__.startswith(_SHORT_REPRS):
            return repr(x)
        if isinstance(x, Enum):
            return f"{kind.__name__}.{x.name}"
        if isinstance(x, bytes | bytearray):
            return repr(x) if len(x) <= self.maxother else f"<{len(x)} bytes>"
        if x is NO_INPUT:
            return ""
        if isinstance(x, CallArguments):
            named_values = (f"{key}={self.repr1(each, level)}" for key, each in x.kwargs.items())
            return ", ".join([*(self.repr1(each, level) for each in x.args), *named_values])
        if isinstance(x, ExternalInput):
            return self.repr1(x.value, level)
        return self._repr_container(x, level)

    def _repr_container(self, x: Any, level: int) -> str:
        kind = type(x)
        for base in (dict, list, tuple):
            if isinstance(x, base):
                return str(getattr(self, f"repr_{base.__name__}")(x, level))
        if level <= 0 or not (is_dataclass(kind) or hasattr(kind, "model_fields")):
            return f"<{kind.__name__}>"
        shown = shown_fields(x, "operator").items()
        inside = ", ".join(f"{name}={self.repr1(item, level - 1)}" for name, item in shown)
        return f"{kind.__name__}({inside})"


def input_text(value: Any) -> str:
    """Return the beginning of an input, without its hidden fields."""
    try:
        return _InputRepr().repr(value)[:_INPUT_MAX]
    except Exception:  # noqa: BLE001  # such as a value that another thread is changing
        return f"<{type(value).__name__}>"
