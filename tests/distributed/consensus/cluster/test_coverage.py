"""The unit tests of the core take every branch of it, without simulator and random input."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.distributed.consensus.cluster.mutation import CORE, ROOT, UNIT_TESTS

pytestmark = pytest.mark.system

PYTEST = ("-m", "pytest", "-q", "-p", "no:cacheprovider", "-m", "not hypothesis")


@pytest.mark.full
@pytest.mark.timeout(300)
def test_the_tests_of_the_core_take_every_branch(tmp_path: Path) -> None:
    data = f"--data-file={tmp_path / 'coverage'}"
    tests = [*PYTEST, UNIT_TESTS]
    for command in (
        ["run", data, "--branch", f"--source={CORE}", *tests],
        ["report", data, "--show-missing", "--skip-covered", "--fail-under=100"],
    ):
        ended = subprocess.run(
            [sys.executable, "-m", "coverage", *command],
            cwd=ROOT,
            capture_output=True,
            text=True,
            check=False,
        )
        assert ended.returncode == 0, ended.stdout + ended.stderr
