"""Keeps the processes of other tests out of what these tests count."""

from __future__ import annotations

from collections.abc import Callable

import psutil
import pytest

from holon_actors.actors.process.forkserver_process import _SHARED


@pytest.fixture
def children() -> Callable[[], list[psutil.Process]]:
    """Lists the processes below this one that have begun during the test, without the fork server
    that the next system can use. Servers of shared fixtures may be there before.
    """
    before = {*psutil.Process().children(recursive=True)}

    def begun_since() -> list[psutil.Process]:
        shared = None if _SHARED.current is None else _SHARED.current.pid
        found = psutil.Process().children(recursive=True)
        return [each for each in found if each not in before and each.pid != shared]

    return begun_since
