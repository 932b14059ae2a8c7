"""Holon beside the tools of its users. `.ci/run neighbours` installs those, and runs these tests.

Most of the tools patch the interpreter, so each program runs in a process of its own.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.examples.pages import REPOSITORY

collect_ignore_glob = [] if os.environ.get("HOLON_NEIGHBOURS") else ["test_*.py"]


@pytest.fixture
def project(tmp_path):
    """A user's folder, with the examples of the how-tos and the files of `programs/`."""
    for source in (REPOSITORY / "examples/embedded", Path(__file__).with_name("programs")):
        shutil.copytree(source, tmp_path, dirs_exist_ok=True, ignore=lambda *_: ["__pycache__"])
    return tmp_path


@pytest.fixture
def run_python(project):
    """Runs Python in the project, checks that it succeeds, and returns its output."""

    def run(*arguments):
        ended = subprocess.run(
            [sys.executable, *arguments],
            cwd=project,
            env=os.environ | {"QT_QPA_PLATFORM": "offscreen"},
            capture_output=True,
            text=True,
            check=False,
        )
        assert ended.returncode == 0, ended.stdout + ended.stderr
        return ended.stdout.strip()

    return run
