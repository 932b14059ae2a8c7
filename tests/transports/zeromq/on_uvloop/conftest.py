"""Runs the async tests of this folder on uvloop."""

import pytest


def pytest_asyncio_loop_factories():
    return {"uvloop": _make_loop}


def _make_loop():
    return pytest.importorskip("uvloop").new_event_loop()


@pytest.fixture(scope="module", autouse=True)
def _first_loop():
    _make_loop().close()  # The first loop opens a pipe that stays with the process.
