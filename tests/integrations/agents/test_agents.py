"""Runs the tests of agent libraries in processes of their own, as these change global state."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.examples.pages import blocks

pytestmark = pytest.mark.system


@pytest.mark.timeout(600)
@pytest.mark.parametrize("file", ["check_conformance.py", "check_libraries.py"])
def test_agents_run_in_jobs(file, tmp_path):
    for block in blocks():
        if block.page == "docs/how-to/other-agents.md":
            (tmp_path / block.saved_as).write_text(block.text)
    options = ["-q", "--tb=short", "-p", "anyio", "-o", f"pythonpath={tmp_path}", "--noconftest"]
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-c",
            os.devnull,
            "-p",
            "no:cacheprovider",
            *options,
            file,
        ],
        cwd=Path(__file__).parent,
        env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "LANGSMITH_TRACING": "false"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
