"""A process of a cluster runs the code that it was sent, whatever it has run before."""

from __future__ import annotations

import importlib
import shutil
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import pytest

from holon_actors.distributed.backends.batch_task import run_batch
from holon_actors.distributed.backends.flow_code import FlowCode
from holon_actors.distributed.messages import BatchDone, InputPiece, RunBatch
from holon_actors.distributed.packed import Packed, pack, unpack
from holon_actors.flows import load_flow

pytestmark = pytest.mark.system

MAIN = """
import os, pathlib, time
from dataclasses import dataclass
from holon_actors import flow
import {rates}

@dataclass
class Price:
    amount: int
    def gross(self): return self.amount * {factor}

@flow(isolation={isolation!r})
def price(wait: str | None) -> list:
    while wait and not os.path.exists(wait):
        pathlib.Path(wait + ".started").touch()
        time.sleep(0.01)
    import {rates}_later as later
    note = pathlib.Path(__file__).with_name("note.txt")
    return [Price(1).gross(), {rates}.RATE, later.RATE, note.exists() and note.read_text()]
"""


def answer(code: Packed, item: Any = None) -> Any:
    """Run one task. This is called in the worker."""
    batch = RunBatch(1, 1, "price", None, 0, 1, [InputPiece(Packed(b""), 0, 1)])
    (done,) = run_batch(batch, code, Packed(b""), pack([item])).answers
    assert isinstance(done, BatchDone), done
    assert done.results is not None, done.error
    return unpack(done.results)[0]


def answers_at_once(first: Packed, second: Packed, end: Path) -> list[Any]:
    """Run the second code while the first one runs."""
    with ThreadPoolExecutor(1) as threads:
        waiting = threads.submit(answer, first, str(end))
        while not end.with_suffix(".started").exists() and not waiting.done():
            pass
        try:
            other = answer(second)
        finally:
            end.touch()
        return [waiting.result(), other]


@pytest.fixture(scope="module")
def worker() -> Iterator[Callable[..., Any]]:
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        yield lambda *call: pool.submit(*call).result()


class Project:
    """A flow file or an ordinary module, with two modules beside it."""

    def __init__(self, directory: Path, *, is_flow_file: bool) -> None:
        self.directory = directory
        self._is_flow_file = is_flow_file
        self._name = f"of_{directory.name}"

    def code(self, factor: int, rate: int, isolation: str = "auto") -> Packed:
        """Write the files, and return what a program that has just started would send."""
        rates = f"rates_{self._name}"
        main = self.directory / f"{self._name}.py"
        main.write_text(MAIN.format(rates=rates, factor=factor, isolation=isolation))
        for name in (rates, f"{rates}_later"):
            (self.directory / f"{name}.py").write_text(f"RATE = {rate}\n")
        shutil.rmtree(self.directory / "__pycache__", ignore_errors=True)
        for name in [name for name in sys.modules if self._name in name]:
            del sys.modules[name]
        importlib.invalidate_caches()
        return FlowCode.of(load_flow(str(main) if self._is_flow_file else self._name)).packed


@pytest.fixture(params=["flow file", "module"])
def project(
    request: pytest.FixtureRequest, worker: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Project:
    worker(int)  # it starts before `sys.path` changes
    if request.param == "module":
        monkeypatch.syspath_prepend(tmp_path)
    return Project(tmp_path, is_flow_file=request.param == "flow file")


def test_edited_files_replace_the_loaded_ones(worker: Any, project: Project) -> None:
    (project.directory / "note.txt").write_text("data")
    assert worker(answer, project.code(1, 1)) == [1, 1, 1, "data"]
    assert worker(answer, project.code(2, 1)) == [2, 1, 1, "data"]
    assert worker(answer, project.code(2, 3)) == [2, 3, 3, "data"]


def test_a_worker_needs_none_of_the_files_even_for_a_stage_in_a_process(
    worker: Any, project: Project
) -> None:
    code = project.code(4, 5, "process")
    shutil.rmtree(project.directory)
    assert worker(answer, code) == [4, 5, 5, False]


@pytest.mark.matrix
def test_two_versions_run_at_once_and_leave_the_files_alone(worker: Any, project: Project) -> None:
    (project.directory / "note.txt").write_text("data")
    old, new = project.code(1, 2), project.code(3, 4)
    files = {path: path.read_bytes() for path in project.directory.glob("*.py")}
    found = worker(answers_at_once, old, new, project.directory / "end")
    assert found == [[1, 2, 2, "data"], [3, 4, 4, "data"]]
    assert files == {path: path.read_bytes() for path in files}
