"""Threads for background work."""

from __future__ import annotations

import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from holon_actors.storage import background as module
from holon_actors.storage.background import background_thread


def niceness() -> int:
    return os.getpriority(os.PRIO_PROCESS, threading.get_native_id())


@pytest.mark.skipif(sys.platform != "linux", reason="only its threads have priorities of their own")
@pytest.mark.parametrize("already", [0, 5, 15])
def test_only_the_thread_in_the_background_steps_back(already: int):
    def steps() -> tuple[int, int, int]:
        before = os.nice(already)  # the niceness of a process that was started with it
        with background_thread("test") as thread:
            return before, thread.submit(niceness).result(), niceness()

    with ThreadPoolExecutor(1) as process:
        before, behind, after = process.submit(steps).result()
    assert behind == min(before + 10, 19)
    assert after == before


def test_a_thread_that_may_not_step_back_works_all_the_same(monkeypatch):
    def forbidden(*_: object) -> None:
        raise PermissionError

    monkeypatch.setattr(module.os, "nice", forbidden)
    with background_thread("test") as thread:
        assert thread.submit(lambda: 7).result() == 7
