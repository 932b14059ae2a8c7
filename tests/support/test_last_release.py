"""A child interpreter imports the version that it is told to."""

from __future__ import annotations

import sys
from pathlib import Path

import holon_transports
import pytest

import holon_actors
from tests.support.last_release import THIS_VERSION, Release

pytestmark = pytest.mark.system


def main() -> None:
    """Print where the packages are, and the arguments."""
    print(holon_actors.__file__, holon_transports.__file__, *sys.argv[1:])  # noqa: T201


def _folders(release: Release) -> set[Path]:
    *files, argument = release.run(__name__, "hello").split()
    assert argument == "hello"
    return {Path(file).parent.parent for file in files}


def test_a_child_interpreter_runs_the_last_release(previous_release: Release) -> None:
    assert _folders(previous_release) == {
        previous_release.folder,
        previous_release.folder / "transports",
    }


def test_a_child_interpreter_runs_this_version() -> None:
    assert _folders(THIS_VERSION) == {THIS_VERSION.folder, THIS_VERSION.folder / "transports"}
