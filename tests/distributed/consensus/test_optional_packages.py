"""Raft without the packages that not every machine has a wheel of."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

CHILD = Path(__file__).with_name("raft_child.py")
OPTIONAL = ("caio", "xxhash", "zstandard")


def run(folder: Path, commands: int, *missing: str) -> str:
    ran = subprocess.run(
        [sys.executable, CHILD, folder, str(commands), *missing],
        capture_output=True,
        text=True,
        timeout=50,
        check=False,
    )
    assert ran.returncode == 0, ran.stderr
    return ran.stdout.strip()


@pytest.fixture(scope="module")
def compressed(tmp_path_factory):
    """The folder of a member with a compressed snapshot."""
    folder = tmp_path_factory.mktemp("raft")
    assert run(folder, 20) == "20 1"
    return folder


@pytest.mark.full
def test_a_group_works_without_them_and_its_data_can_be_read_with_them(tmp_path):
    assert run(tmp_path, 20, *OPTIONAL) == "20 1"
    assert run(tmp_path, 1, *OPTIONAL) == "21 1"
    assert run(tmp_path, 1) == "22 1"


def test_all_data_can_be_read_without_those_that_are_only_faster(compressed):
    assert run(compressed, 0, "caio", "xxhash") == "20 1"


def test_a_compressed_snapshot_is_refused_before_anything_is_written(compressed):
    assert run(compressed, 1, "zstandard") == (
        'reading a compressed snapshot needs an extra: pip install "holon-actors[raft]" | unchanged'
    )
    assert run(compressed, 0) == "20 1"
