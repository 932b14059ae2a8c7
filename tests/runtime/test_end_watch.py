"""Worker processes on systems that do not report the end of a process."""

from __future__ import annotations

import asyncio
import errno
import os
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

import psutil
import pytest

from holon_actors.runtime import Engine, WorkerCrashed
from tests.runtime.sample_flows import add, fork_and_die

pytestmark = pytest.mark.system

Until = Callable[[Callable[[], object]], Awaitable[None]]


def refused(pid: int) -> int:
    raise OSError(errno.ENOSYS, "Function not implemented")


@pytest.fixture(params=["refused", "missing"])
def _no_pidfd(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "missing":
        monkeypatch.delattr(os, "pidfd_open", raising=False)
    else:
        monkeypatch.setattr(os, "pidfd_open", refused, raising=False)


@pytest.mark.usefixtures("_no_pidfd", "_leaves_no_process")
async def test_a_worker_runs_and_ends() -> None:
    async with Engine(isolation="process") as engine:
        assert await engine.execute(add, (1, 2)) == 3


@pytest.mark.usefixtures("_no_pidfd")
async def test_the_end_of_a_worker_is_noticed_though_a_child_holds_its_link(
    tmp_path: Path, until: Until
) -> None:
    async with Engine(isolation="process") as engine:
        with pytest.raises(WorkerCrashed):
            await asyncio.wait_for(engine.execute(fork_and_die, str(tmp_path / "child")), 30)
    child = int((tmp_path / "child").read_text())
    await until(lambda: _is_gone(child))


def _is_gone(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


async def test_a_worker_starts_with_a_path_object_in_the_import_path(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(sys, "path", [tmp_path, *sys.path])
    async with Engine(isolation="process") as engine:
        assert await engine.execute(add, (1, 2)) == 3
