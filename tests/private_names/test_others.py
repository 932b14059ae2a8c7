"""Private names of the standard library and of numpy, each used by one module of Holon."""

from __future__ import annotations

import atexit
import logging
from dataclasses import dataclass
from multiprocessing import current_process
from typing import Protocol

import numpy as np


def test_logging_empties_its_cache_when_a_level_changes() -> None:
    """For `interprocess/log_records.py`."""
    logging.root._cache["marker"] = True
    logging.root.setLevel(logging.root.level)
    assert "marker" not in logging.root._cache


def test_a_process_has_a_configuration_for_its_children() -> None:
    """For `interprocess/module_places.py`."""
    assert "authkey" in current_process()._config


def test_exit_handlers_can_be_run_early() -> None:
    """For `cli/servers/worker_restart.py`."""
    assert callable(atexit._run_exitfuncs)


def test_a_protocol_is_marked() -> None:
    """For `holon_transports/codec/classes/checks.py`."""

    class Closes(Protocol):
        def close(self) -> None: ...

    assert Closes._is_protocol is True


def test_the_generated_constructor_of_a_frozen_dataclass_is_marked() -> None:
    """For `holon_transports/codec/classes/shapes.py`."""

    @dataclass(frozen=True)
    class Point:
        x: int

    assert "__dataclass_builtins_object__" in Point.__init__.__code__.co_freevars


def test_a_masked_array_shows_whether_it_has_its_own_fill_value() -> None:
    """For `holon_transports/codec/_adapters/numpy.py`."""
    assert np.ma.array([1])._fill_value is None
    assert np.ma.array([1], fill_value=7)._fill_value == 7
