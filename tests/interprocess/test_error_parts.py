"""Errors get across with all that they hold: whole where they can, in parts where they must, and as
a description otherwise.
"""

from __future__ import annotations

import copyreg
import errno
import pickle
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from types import ModuleType
from typing import Any

import pytest

from holon_actors.errors import HolonError
from holon_actors.interprocess.error_parts import pack_error, unpack_error


class Simple(Exception):
    """Pickles as it is."""


class Picky(Exception):
    """Has a constructor that pickle cannot call."""

    def __init__(self, first: str, second: int) -> None:
        super().__init__(f"{first}/{second}")
        self.second = second


class Lenient(Exception):
    """Has a constructor that pickle calls with the wrong argument, without an error."""

    def __init__(self, first: str, second: int = 0) -> None:
        super().__init__(f"{first}/{second}")
        self.first = first


class Tied(Exception):
    """Holds what cannot be pickled."""

    def __init__(self) -> None:
        super().__init__("tied")
        self.knot = threading.Lock()


class GaveUp(Exception):
    """Holds another error."""

    def __init__(self, last: BaseException) -> None:
        super().__init__("gave up")
        self.last = last


@dataclass(frozen=True)
class Frozen(Exception):
    """Rejects changes."""

    code: int
    why: str


class Reduces(Exception):
    """Pickles in a way of its own."""

    def __init__(self, code: int) -> None:
        super().__init__("reduces")
        self.code = code

    def __reduce__(self) -> Any:
        return Reduces, (self.code,)


class Stand(HolonError):
    """Describes an error that cannot be sent."""


def across(error: BaseException) -> Any:
    packed = pack_error(error, "there", lambda other: Stand(repr(other)))
    assert packed is not None
    return unpack_error(packed)


def raised(error: BaseException, cause: BaseException | None = None) -> BaseException:
    """Return the error with a traceback."""
    try:
        raise error from cause
    except BaseException as caught:  # noqa: BLE001
        return caught


@pytest.mark.parametrize(
    "error",
    [
        Simple("a", 1),
        Picky("a", 1),
        Lenient("a", 1),
        Frozen(1, "why"),
        Reduces(3),
        FileNotFoundError(errno.ENOENT, "gone", "/tmp/x"),
        ImportError("no", name="module", path="/x"),
        UnicodeDecodeError("utf-8", b"\xff", 0, 1, "odd"),
        SystemExit(3),
        KeyError("key"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_an_error_keeps_type_text_and_attributes(error: BaseException) -> None:
    error.__dict__["__notes__"] = ["as noted"]
    found = across(error)
    assert (type(found), str(found), found.args) == (type(error), str(error), error.args)
    assert vars(found) == vars(error)
    for name in ("errno", "filename", "name", "path", "start", "reason", "code"):
        assert getattr(found, name, None) == getattr(error, name, None)


def test_a_raised_error_has_its_traceback_as_a_note() -> None:
    error = raised(Picky("a", 1))
    error.add_note("mine")
    mine, calls = across(error).__notes__
    assert mine == "mine"
    assert calls.startswith("there:\nTraceback")
    assert "raise error from cause" in calls
    assert calls.endswith("Picky: a/1")
    assert error.__notes__ == ["mine"]


def test_errors_in_a_group_keep_their_types() -> None:
    inner = ExceptionGroup("inner", [raised(Picky("a", 1)), OSError(5, "io")])
    found = across(raised(ExceptionGroup("outer", [inner, Lenient("b", 2)])))
    picky, rest = found.split(Picky)
    assert picky.exceptions[0].exceptions[0].second == 1
    assert "there:" in picky.exceptions[0].exceptions[0].__notes__[0]
    assert [type(error) for error in rest.exceptions] == [ExceptionGroup, Lenient]
    assert rest.exceptions[0].exceptions[0].errno == 5


def test_cause_and_context_keep_their_types() -> None:
    found = across(raised(Simple("top"), raised(Picky("cause", 1))))
    assert type(found.__cause__) is Picky
    assert "there:" in found.__cause__.__notes__[0]
    assert found.__suppress_context__
    top = Simple("top")
    top.__context__ = Picky("context", 2)
    found = across(top)
    assert type(found.__context__) is Picky
    assert found.__cause__ is None
    assert not found.__suppress_context__


def test_an_error_that_is_an_attribute_keeps_its_type_and_identity() -> None:
    last = raised(Picky("a", 1))
    found = across(raised(GaveUp(last), last))
    assert type(found.last) is Picky
    assert found.last is found.__cause__


def test_errors_that_hold_each_other_get_across() -> None:
    first, second = Simple("first"), Simple("second")
    first.other, second.other = second, first  # type: ignore[attr-defined]
    found = across(first)
    assert found.other.other is found


def test_an_error_that_cannot_be_sent_is_none() -> None:
    assert pack_error(Tied(), "there", lambda other: Stand(repr(other))) is None


def test_an_error_that_cannot_be_sent_is_described_and_spares_the_others() -> None:
    found = across(ExceptionGroup("group", [Picky("a", 1), Tied(), Simple("b")]))
    assert [type(error) for error in found.exceptions] == [Picky, Stand, Simple]
    assert "tied" in str(found.exceptions[1])
    found = across(raised(Picky("a", 1), Tied()))
    assert (type(found), type(found.__cause__)) == (Picky, Stand)


def test_a_chain_that_is_too_long_for_pickle_is_left_out() -> None:
    error: BaseException = Simple("0")
    for number in range(5_000):
        outer = Simple(str(number + 1))
        outer.__context__ = error
        error = outer
    found = across(error)
    assert str(found) == "5000"
    length = 0
    while (found := found.__context__) is not None:
        length += 1
    # The size of the stack decides what is too long.
    assert length in (0, 5_000)


@pytest.fixture
def elsewhere() -> Iterator[type[Exception]]:
    """An error of a module that only the sender has."""
    module = ModuleType("only_there")
    exec("class Afar(Exception): pass", module.__dict__)
    sys.modules["only_there"] = module
    yield module.Afar
    sys.modules.pop("only_there", None)


def test_an_unknown_cause_does_not_cost_the_error_its_type(elsewhere: type[Exception]) -> None:
    packed = pack_error(raised(Picky("a", 1), elsewhere()), "there", lambda other: Stand())
    assert packed is not None
    del sys.modules["only_there"]
    found = unpack_error(packed)
    assert (type(found), found.__cause__) == (Picky, None)


def test_a_way_to_pickle_that_the_program_has_registered_is_used() -> None:
    class Local(Exception):
        pass

    copyreg.pickle(Local, lambda error: (Simple, ("registered",)))  # type: ignore[arg-type,return-value]
    try:
        assert str(across(Local())) == "registered"
    finally:
        del copyreg.dispatch_table[Local]


def test_what_is_no_exception_is_refused() -> None:
    with pytest.raises(TypeError, match="not an exception"):
        unpack_error((pickle.dumps("boo"),))


def test_an_error_is_whole_in_a_program_that_has_loaded_dask() -> None:
    support = pytest.importorskip("tblib.pickling_support")
    table = dict(copyreg.dispatch_table)
    try:
        support.install()
        found = across(SystemExit(3))
    finally:
        copyreg.dispatch_table.clear()
        copyreg.dispatch_table.update(table)
    assert (found.code, found.args) == (3, (3,))
