"""The error of a run that several callers share. Each caller adds its own path and notes to the
error that it gets, so each gets an object of its own.
"""

from __future__ import annotations

from typing import Any

from holon_actors.errors import builtin_base
from holon_actors.flows.errors import failure_path, set_failure_path

__all__ = ["SharedError"]


class SharedError:
    """An error as it was when its run ended."""

    __slots__ = ("_path", "_template")

    def __init__(self, error: BaseException) -> None:
        self._template = _copy_of(error)
        self._path = failure_path(error)

    def copy(self) -> BaseException:
        """Return the error for one more caller."""
        error = _copy_of(self._template)
        if error is self._template:
            set_failure_path(error, self._path)
        return error


def _copy_of(error: BaseException) -> BaseException:
    """Return a shallow copy, made without a call of the user's constructor. An error of an
    extension module, which may allow none, is returned itself.
    """
    cls = type(error)
    base: Any = builtin_base(cls)
    try:
        _, args, *state = base.__reduce__(error)  # with the fields of `OSError` and the like
        made: BaseException = base.__new__(cls, *args)
        base.__init__(made, *args)
        fields = object.__getstate__(error)
        slots = fields[1] if isinstance(fields, tuple) else {}
        for name, value in {"args": error.args, **(state[0] if state else {}), **slots}.items():
            if name in error.__dict__:
                made.__dict__[name] = list(value) if name == "__notes__" else value
            else:
                object.__setattr__(made, name, value)
    except (TypeError, AttributeError):
        return error
    for name in ("__cause__", "__context__", "__suppress_context__", "__traceback__"):
        object.__setattr__(made, name, getattr(error, name))
    return made
