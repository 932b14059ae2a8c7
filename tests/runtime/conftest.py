"""Fixtures of the runtime's tests: a check for processes and threads that are left, and ways to
wait without sleeping.
"""

from __future__ import annotations

import os
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import psutil
import pytest

from tests.runtime.patience import raise_default_limits
from tests.support.waiting import until


@pytest.fixture(autouse=True)
async def nothing_is_left_running() -> AsyncIterator[None]:
    """No worker process and no worker thread outlives a test."""
    before = set(threading.enumerate())
    # A helper of multiprocessing's, which other tests use, lives as long as the test run.
    children_before = _descendants()
    yield
    # Threads of to_thread() belong to the event loop, which ends after this.
    ours = [t for t in threading.enumerate() if t.name.startswith("holon-") and t not in before]
    for thread in ours:
        thread.join(30)
        assert not thread.is_alive(), thread
    assert not _descendants() - children_before


def _descendants() -> set[psutil.Process]:
    try:  # psutil reads the whole process table, which takes longer than most tests
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return set()
    return set(psutil.Process().children(recursive=True))


@pytest.fixture(autouse=True)
def _patient_systems(monkeypatch: pytest.MonkeyPatch) -> None:
    raise_default_limits(monkeypatch)


@pytest.fixture(name="until")
def _until() -> Callable[[Callable[[], object]], Awaitable[None]]:
    """Wait for a condition that has no event to wait for."""
    return until


@pytest.fixture
def note(tmp_path: Path) -> str:
    """The file to which a flow in another process writes."""
    return str(tmp_path / "note")


@pytest.fixture
def read_note(
    note: str, until: Callable[[Callable[[], object]], Awaitable[None]]
) -> Callable[[], Awaitable[str]]:
    """Wait until the flow has written its file, and return the text."""

    async def read() -> str:
        path = Path(note)
        await until(path.exists)
        return path.read_text()  # noqa: ASYNC240  # a few bytes

    return read
