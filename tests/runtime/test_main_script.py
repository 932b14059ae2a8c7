"""Plain pickle and the main script, which runs in a process of its own here."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

SCRIPT = """
from __future__ import annotations
import asyncio, multiprocessing, pickle
from dataclasses import dataclass
from holon_actors import Engine, flow

@dataclass
class Point:
    x: int

def square(x):
    return x * x

@flow
def pooled(method: str) -> list[int]:
    with multiprocessing.get_context(method).Pool(1) as workers:
        return workers.map(square, range(3))

@flow
def pickled(point: Point) -> Point:
    return pickle.loads(pickle.dumps(point))

@flow
def named(x: int) -> str:
    return pickle.loads(pickle.dumps(square)).__module__ + str(square(x))

async def main():
    async with Engine(max_concurrency=1, isolation="process") as engine:
        print(await engine.execute(pickled, Point(5)) == Point(5))
        print(await engine.execute(named, 3))
        for method in ("fork", "spawn"):
            print(await engine.execute(pooled, method))
        print(await engine.execute(named, 4))
"""
GUARDED = f'{SCRIPT}\nif __name__ == "__main__":\n    asyncio.run(main())\n'


def run(folder: Path, script: str, *how: str) -> subprocess.CompletedProcess[str]:
    (folder / "jobs").mkdir()
    (folder / "jobs/script.py").write_text(script)
    command = [sys.executable, *how]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, env=os.environ)


@pytest.mark.matrix
@pytest.mark.parametrize("how", [("jobs/script.py",), ("-m", "jobs.script")])
def test_plain_pickle_finds_what_a_script_defines(tmp_path: Path, how: tuple[str, ...]) -> None:
    done = run(tmp_path, GUARDED, *how)
    lines = ["True", "__main__9", "[0, 1, 4]", "[0, 1, 4]", "__main__16"]
    assert done.stdout.splitlines() == lines, done.stderr


def test_a_script_that_cannot_run_twice_is_told_what_to_do(tmp_path: Path) -> None:
    done = run(tmp_path, f"{SCRIPT}\nasyncio.run(main())\n", "jobs/script.py")
    assert "PicklingError" in done.stderr
    assert "`if __name__ ==" in done.stderr
