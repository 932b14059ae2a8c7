"""Fixtures of the tests of flows."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from types import ModuleType
from typing import Any

import pytest

from holon_actors.interprocess.module_places import PLACES


@pytest.fixture(autouse=True)
def _own_loaded_files() -> Iterator[None]:
    """Hide the flow files that other tests have loaded, and forget those that this test loads. The
    name of a loaded file depends on which names are taken.
    """
    places, modules = _forget_loaded_files()
    yield
    _forget_loaded_files()
    PLACES.update(places)
    sys.modules.update(modules)


def _forget_loaded_files() -> tuple[dict[str, Any], dict[str, ModuleType]]:
    places = dict(PLACES)
    PLACES.clear()
    packages = tuple(f"{name}." for name in places)
    names = (
        [name for name in list(sys.modules) if f"{name}.".startswith(packages)] if places else []
    )
    return places, {name: sys.modules.pop(name) for name in names}
