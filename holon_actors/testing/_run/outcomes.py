"""Makes sure that an *outcome* ends the test, even if the program catches it.

An outcome is an exception of `pytest.fail`, `skip` or `exit`, or a `RealWorldRefused`. Supervisors,
retries and the user's own code catch exceptions in many places, so outcomes are noted where they
are created: the constructors of their classes are wrapped. The wrappers are never removed, and have
no effect outside of a test.

A test may expect an outcome, as with `pytest.raises`. That is inferred from the test's bytecode: an
outcome counts as expected if it reaches a function that names its class. This is a guess and is
frozen: it runs only in tests, and gains no further rule.
"""

import dis
import functools
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import chain
from types import FrameType
from typing import Any

from holon_actors.testing.errors import RealWorldRefused

_watching: list[Outcomes] = []


class Outcomes:
    """Collects the outcomes that are created during `watching`, if `is_ours` accepts them then."""

    def __init__(self, is_ours: Callable[[BaseException], bool]) -> None:
        self.is_ours = is_ours
        self.created: list[BaseException] = []

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Note the outcomes that are created during a block."""
        _wrap(RealWorldRefused)
        pytest = sys.modules.get("pytest")
        if pytest:
            for outcome in (pytest.fail, pytest.skip, pytest.exit):  # `xfail` raises a subclass
                _wrap(outcome.Exception)
        _watching.append(self)
        try:
            yield
        finally:
            _watching.remove(self)

    def raise_first(self, error: BaseException | None = None) -> None:
        """Raise the first outcome that the test has not expected, and forget all of them.

        `error` is what the caller is raising already, and is not raised again.
        """
        created, self.created = self.created, []
        first = next((outcome for outcome in created if not _is_expected(outcome)), error)
        if first is not None and first is not error:
            raise first


@functools.cache
def _wrap(kind: Any) -> None:
    """Make the constructor of an exception class report each instance to those watching."""
    real = kind.__init__

    @functools.wraps(real)
    def note(self: BaseException, *args: Any, **options: Any) -> None:
        real(self, *args, **options)
        for outcomes in tuple(_watching):
            if outcomes.is_ours(self):
                outcomes.created.append(self)

    kind.__init__ = note


def _is_expected(error: BaseException) -> bool:
    """Return True if an outcome has reached a function that names its class, as for
    `pytest.raises`. An outcome that was caught during an import also counts as expected, because
    libraries try there what the platform supports.
    """
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    if not frames:  # it was never raised
        return True
    for frame, _ in traceback.walk_stack(frames[0]):
        if frame.f_globals.get("__name__", "").startswith(("holon_actors.", "asyncio.")):
            break
        if frame.f_code.co_name == "<module>":
            return True
    return any(_names_class_of(error, frame) for frame in frames)


def _names_class_of(error: BaseException, frame: FrameType) -> bool:
    """Return whether the code of a frame is the user's, and refers to the class of an outcome."""
    if frame.f_globals.get("__name__", "").startswith(("holon_actors.", "_pytest.")):
        return False
    is_of_pytest = not isinstance(error, RealWorldRefused)
    for instruction in dis.get_instructions(frame.f_code):
        if instruction.opname == "LOAD_CONST":
            continue
        if instruction.argval == type(error).__name__ or _stands_for(
            type(error), instruction, frame
        ):
            return True
        # pytest's classes are written as in `pytest.fail.Exception`.
        if is_of_pytest and (instruction.opname, instruction.argval) == ("LOAD_ATTR", "Exception"):
            return True
    return False


def _stands_for(kind: type, instruction: dis.Instruction, frame: FrameType) -> bool:
    """Return True if an instruction loads a global or an argument that is or contains `kind`."""
    code = frame.f_code
    if instruction.opname == "LOAD_GLOBAL":
        loaded = [frame.f_globals.get(instruction.argval)]
    else:  # one instruction may load two names
        arguments = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
        names = [
            name for name in _items(instruction.argval) if name in arguments + code.co_freevars
        ]
        loaded = [frame.f_locals.get(name) for name in names]
    return any(candidate is kind for candidate in chain.from_iterable(map(_items, loaded)))


def _items(value: Any) -> tuple[Any, ...]:
    return value if type(value) is tuple else (value,)
