"""Checks after every test that no descriptor, thread or file of a transport is left."""

from __future__ import annotations

import threading
import time
from pathlib import Path

import pytest

PATIENCE_S = 30


def descriptors() -> dict[str, str]:
    """Return the open descriptors of this process."""
    found = {}
    for entry in Path("/proc/self/fd").iterdir():
        try:
            found[entry.name] = str(entry.readlink())
        except OSError:
            pass  # the descriptor of the listing itself
    return found


@pytest.fixture(autouse=True)
def _nothing_is_left():
    threads, open_before = set(threading.enumerate()), descriptors()
    yield
    for thread in set(threading.enumerate()) - threads:
        thread.join(timeout=PATIENCE_S)
        assert not thread.is_alive(), thread
    deadline = time.monotonic() + PATIENCE_S
    while len(descriptors()) > len(open_before):  # libzmq's thread closes its descriptors
        assert time.monotonic() < deadline, descriptors().items() - open_before.items()
        time.sleep(0.005)
