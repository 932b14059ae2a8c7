"""Holon on a simulated macOS: see `macos/sitecustomize.py`."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.system, pytest.mark.timeout(400)]

HERE = Path(__file__).parent

CHATTY_WORKER = """
import logging, sys
from holon_actors import blocking, flow

@flow(isolation="process")
def chatter(count: int) -> str:
    for number in range(count):
        logging.warning("%d %s", number, "x" * 50_000)
    return sys.platform

if __name__ == "__main__":
    logging.basicConfig(stream=sys.stdout, format="%(message)s")
    with blocking.Engine() as engine:
        assert engine.execute(chatter, 300) == "darwin"
"""


def python(*arguments):
    ended = subprocess.run(
        [sys.executable, *arguments],
        cwd=HERE.parents[1],
        env=os.environ | {"PYTHONPATH": str(HERE / "macos")},
        capture_output=True,
        text=True,
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


@pytest.mark.full
def test_the_examples_of_the_readme_run():
    assert " passed" in python("-m", "pytest", "tests/examples/test_docs.py", "-k", "README.md")


@pytest.mark.full
def test_the_smoke_test_passes():
    assert " passed" in python("-m", "pytest", "-c", HERE / "smoke.ini", HERE / "test_smoke.py")


def test_a_burst_of_long_log_records_arrives_from_a_worker_process(tmp_path):
    script = tmp_path / "chatty.py"
    script.write_text(CHATTY_WORKER)
    lines = python(script).splitlines()
    assert lines == [f"{number} {'x' * 50_000}" for number in range(300)]
