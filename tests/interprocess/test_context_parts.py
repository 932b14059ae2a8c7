"""Context variables get to another process if it knows them and their values can be pickled."""

from __future__ import annotations

import pickle
import random
import subprocess
import sys
import threading
from collections.abc import Callable
from contextvars import Context, ContextVar, copy_context
from types import ModuleType
from typing import Any

import pytest

from holon_actors.flows import context
from holon_actors.interprocess.context_parts import code_dumps, packed_variables, set_variables

USER: ContextVar[Any] = ContextVar("user", default="nobody")
TENANT: ContextVar[Any] = ContextVar("tenant")


def packed_with(*values: tuple[ContextVar[Any], Any]) -> bytes | None:
    def pack() -> bytes | None:
        for variable, value in values:
            variable.set(value)
        return packed_variables(copy_context())

    return Context().run(pack)


def received(data: bytes | None, read: Callable[[], Any]) -> Any:
    def run() -> Any:
        assert data is not None
        set_variables(data)
        return read()

    return Context().run(run)


def test_values_get_across_and_those_that_cannot_are_left_out() -> None:
    data = packed_with((USER, {"name": "ada"}), (TENANT, threading.Lock()))
    assert received(data, lambda: (USER.get(), TENANT.get(None))) == ({"name": "ada"}, None)
    # A class that has failed once is not tried again; other values of the variable are.
    assert packed_with((TENANT, threading.Lock())) is None
    assert received(packed_with((TENANT, "t")), TENANT.get) == "t"


def test_there_is_nothing_to_send_without_variables_of_the_program() -> None:
    assert packed_variables(Context()) is None
    with context(user="ada").active():  # holon's own variables have their own ways
        assert packed_with() is None
    assert packed_with((ContextVar("local"), 1)) is None  # no other process can know it


def test_the_variable_that_names_the_running_event_loop_stays(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sniffio = ModuleType("sniffio")
    running: ContextVar[str] = ContextVar("running")
    vars(sniffio)["current_async_library_cvar"] = running
    monkeypatch.setitem(sys.modules, "sniffio", sniffio)
    assert packed_with((running, "asyncio")) is None


class Afar:
    def __reduce__(self) -> Any:
        return int, ("not a number",)


def test_a_value_that_cannot_be_rebuilt_is_left_out() -> None:
    data = packed_with((USER, Afar()), (TENANT, "t"))
    assert received(data, lambda: (USER.get(), TENANT.get())) == ("nobody", "t")


_RECEIVER = """
import pickle, sys
from holon_actors.interprocess.context_parts import set_variables
read, data = pickle.load(sys.stdin.buffer)
read = pickle.loads(read)
set_variables(data)
print(read())
"""


@pytest.mark.system
def test_code_can_use_variables_that_no_module_has() -> None:
    local: ContextVar[str] = ContextVar("local", default="default")
    unset: ContextVar[str] = ContextVar("unset")
    given: ContextVar[str] = ContextVar("given", default="given")
    read = code_dumps(lambda: (local.get(), given.get(), unset.get("unset"), USER.get()))
    data = packed_with((local, "mine"), (USER, "ada"))

    shown = subprocess.run(
        [sys.executable, "-c", _RECEIVER],
        input=pickle.dumps((read, data)),
        capture_output=True,
        check=True,
    )
    assert shown.stdout.decode().strip() == "('mine', 'given', 'unset', 'ada')"


@pytest.mark.parametrize("module", ["random", "numpy.random"])
def test_functions_of_a_global_generator_arrive_without_its_state(module: str) -> None:
    draw = pytest.importorskip(module).random
    data = code_dumps(draw)
    assert pickle.loads(data)() != pickle.loads(data)()
    assert pickle.loads(data).__self__ is draw.__self__


def test_a_generator_of_the_user_keeps_its_seed() -> None:
    assert pickle.loads(code_dumps(random.Random(7).random))() == random.Random(7).random()
