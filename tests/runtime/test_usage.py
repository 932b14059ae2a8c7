"""What the processes of a program use, measured with psutil."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager
from itertools import count

import psutil
import pytest

from holon_actors.flows import flow
from holon_actors.runtime import Engine, ResourceLimits
from holon_actors.runtime._usage import ProcessTree

pytestmark = pytest.mark.system


@pytest.fixture
def child() -> Iterator[int]:
    """Run a process that waits until the test ends. Returns its number."""
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        yield process.pid
        process.communicate(b"\n")


@pytest.fixture
def _only_its_owner_may_measure_it(child: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Deny access to the child, as macOS does for `ps` and `sudo`, which run as root."""
    measure = psutil.Process.oneshot

    def oneshot(process: psutil.Process) -> AbstractContextManager[None]:
        if process.pid == child:
            raise psutil.AccessDenied(child)
        return measure(process)

    monkeypatch.setattr(psutil.Process, "oneshot", oneshot)


def test_children_are_measured_too(child: int) -> None:
    tree = ProcessTree(count(0.0).__next__)
    alone = psutil.Process(os.getpid()).memory_info().rss
    assert tree.sample().memory_bytes > alone
    assert child in {process.pid for process in tree._children}


@pytest.mark.usefixtures("_only_its_owner_may_measure_it")
async def test_a_process_that_only_its_owner_may_measure_is_left_out() -> None:
    limits = ResourceLimits(memory="100GB", cpu=1.0)
    async with Engine(resource_limits=limits) as engine:
        assert await engine.execute(flow(len), "abc") == 3
