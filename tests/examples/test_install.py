"""The install lines of the README work, outside of a checkout."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from importlib.util import find_spec

import pytest

from tests.examples.pages import REPOSITORY

pytestmark = pytest.mark.system

REQUIREMENTS = {
    "clone": ".",
    "git URL": f"holon-actors @ git+file://localhost{REPOSITORY}",
}


@pytest.mark.parametrize("where", REQUIREMENTS)
def test_it_installs_with_its_types_from_a(where, tmp_path):
    needed = [name for name in ("pip", "hatchling") if find_spec(name) is None]
    if needed or not (REPOSITORY / ".git").exists() or shutil.which("git") is None:
        pytest.skip("takes git, a clone, pip and hatchling")
    here = ("--no-deps", "--no-build-isolation", "--no-compile")  # without a package index
    subprocess.run(
        [sys.executable, "-m", "pip", "install", *here, "--target", tmp_path, REQUIREMENTS[where]],
        cwd=REPOSITORY,
        check=True,
        timeout=55,
        capture_output=True,
    )
    for package in ("holon_actors", "holon_transports"):
        assert (tmp_path / package / "py.typed").exists()
    ended = subprocess.run(
        [sys.executable, tmp_path / "bin" / "holon", "--help"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        check=True,
        timeout=55,
        capture_output=True,
        text=True,
    )
    assert ended.stdout.startswith("Usage: holon")
