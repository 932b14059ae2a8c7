"""Runs the tests of agent libraries in processes of their own, as these change global state."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.examples.pages import blocks

pytestmark = pytest.mark.system

HERE = Path(__file__).parent
ENVIRONMENT = {
    "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    "LANGSMITH_TRACING": "false",
    "OPENAI_AGENTS_DISABLE_TRACING": "1",
    "NO_PROXY": "127.0.0.1",
    "no_proxy": "127.0.0.1",
}


@pytest.mark.matrix("pydantic_ai", "openai_agents")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("file", sorted(path.name for path in HERE.glob("check_*.py")))
def test_agents_run_in_jobs(file, tmp_path):
    for block in blocks():
        if block.page.endswith("agents.md") and block.saved_as:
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
        cwd=HERE,
        env=os.environ | ENVIRONMENT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
