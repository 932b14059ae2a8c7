"""Keeps the exceptions that end a test, even if they are caught: those of pytest, and rejections.

Supervisors, retries and the user's own code catch exceptions in many places, so these are noted
where they are created. Their constructors stay wrapped, which has no effect outside of a test.
"""

from __future__ import annotations

import dis
import functools
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

from holon_actors.testing.errors import RealWorldRefused

_watching: list[Outcomes] = []


class Outcomes:
    """Those that are created during `watching`, if `is_ours(error)` at that moment."""

    def __init__(self, is_ours: Callable[[BaseException], bool]) -> None:
        self.is_ours = is_ours
        self.created: list[BaseException] = []

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Note them during a block."""
        _wrap(RealWorldRefused)
        if pytest := sys.modules.get("pytest"):
            for outcome in (pytest.fail, pytest.skip, pytest.exit):  # that of `xfail` inherits
                _wrap(outcome.Exception)
        _watching.append(self)
        try:
            yield
        finally:
            _watching.remove(self)

    def raise_first(self, error: BaseException | None = None) -> None:
        """Raise the first that the test has not expected, unless it is `error`, which the caller is
        raising. Forgets all of them.
        """
        created, self.created = self.created, []
        first = next((each for each in created if not _is_expected(each)), error)
        if first is not None and first is not error:
            raise first


@functools.cache
def _wrap(kind: Any) -> None:
    real = kind.__init__

    @functools.wraps(real)
    def note(self: BaseException, *args: Any, **options: Any) -> None:
        real(self, *args, **options)
        for outcomes in tuple(_watching):
            if outcomes.is_ours(self):
                outcomes.created.append(self)

    kind.__init__ = note


def _is_expected(error: BaseException) -> bool:
    """Return True if it has reached a function that names its class, as in `pytest.raises`, or was
    caught during an import, where libraries try what the platform supports.
    """
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    if not frames:  # it was never raised
        return True
    for frame, _ in traceback.walk_stack(frames[0]):
        if frame.f_globals.get("__name__", "").startswith(("holon_actors.", "asyncio.")):
            break
        if frame.f_code.co_name == "<module>":
            return True
    is_rejection = isinstance(error, RealWorldRefused)
    return any(
        each.argval == type(error).__name__
        or _stands_for(type(error), each, frame)
        or (not is_rejection and (each.opname, each.argval) == ("LOAD_ATTR", "Exception"))
        for frame in frames
        if not frame.f_globals.get("__name__", "").startswith(("holon_actors.", "_pytest."))
        for each in dis.get_instructions(frame.f_code)
        if each.opname != "LOAD_CONST"
    )


def _stands_for(kind: type, instruction: dis.Instruction, frame: FrameType) -> bool:
    """Return True if it loads a global or an argument that is the class, or a tuple with it."""
    code = frame.f_code
    if instruction.opname == "LOAD_GLOBAL":
        loaded = [frame.f_globals.get(instruction.argval)]
    else:  # from Python 3.13, one instruction may load two names
        given = (*code.co_varnames[: code.co_argcount + code.co_kwonlyargcount], *code.co_freevars)
        loaded = [frame.f_locals.get(name) for name in _items(instruction.argval) if name in given]
    return any(each is kind for value in loaded for each in _items(value))


def _items(value: Any) -> tuple[Any, ...]:
    return value if type(value) is tuple else (value,)
