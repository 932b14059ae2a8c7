"""Installed outside of a checkout, Holon is complete, and runs the commands of the tutorial."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
from importlib.util import find_spec

import pytest

from tests.examples.pages import REPOSITORY, blocks
from tests.examples.shell import commands, same, shell

pytestmark = pytest.mark.system

INSTALL = 'pip install "holon-actors @ git+https://REPOSITORY"'
COMMANDS = [INSTALL]

PACKAGES = {"holon_actors": REPOSITORY, "holon_transports": REPOSITORY / "transports"}


def pip(command, *arguments):
    without_an_index = "--no-deps", "--no-build-isolation"
    subprocess.run(
        [sys.executable, "-m", "pip", command, *without_an_index, *arguments],
        check=True,
        capture_output=True,
    )


def tracked_files(*command):
    """Return the files of both packages that git lists, relative to where they are installed."""
    return {
        name
        for package, parent in PACKAGES.items()
        for name in subprocess.check_output(
            ["git", *command, package], cwd=parent, text=True
        ).split()
        if (parent / name).exists()
    }


@pytest.fixture(params=["wheel", "git URL"])
def installed(request, tmp_path):
    """The directory into which Holon is installed, and the files that it has to have."""
    needed = [name for name in ("pip", "hatchling") if find_spec(name) is None]
    if needed or not (REPOSITORY / ".git").exists() or shutil.which("git") is None:
        pytest.skip("takes git, a clone, pip and hatchling")
    if request.param == "wheel":
        pip("wheel", "--wheel-dir", tmp_path, REPOSITORY)
        (requirement,) = tmp_path.glob("*.whl")
        files = tracked_files("ls-files")
    else:
        command = INSTALL.replace("https://REPOSITORY", f"file://localhost{REPOSITORY}")
        requirement = shlex.split(command)[-1]
        files = tracked_files("ls-tree", "-r", "--name-only", "HEAD")
    pip("install", "--no-compile", "--target", tmp_path / "site", requirement)
    return tmp_path / "site", files


@pytest.mark.full
def test_an_installation_has_every_file_and_runs_the_job_of_the_tutorial(installed):
    site, files = installed
    assert {"holon_actors/viz/dashboard/page/index.html", "holon_transports/py.typed"} <= files
    assert [name for name in files if not (site / name).exists()] == []

    tutorial = [block for block in blocks() if block.page == "docs/tutorial.md"]
    program = next(block for block in tutorial if "durable=True" in block.text)
    session = tutorial[tutorial.index(program) + 1]
    with shell() as opened:  # it restores the environment
        os.environ["PATH"] = f"{site / 'bin'}{os.pathsep}{os.environ['PATH']}"
        os.environ["PYTHONPATH"] = str(site)
        where = [sys.executable, "-c", "import holon_actors; print(holon_actors.__file__)"]
        assert subprocess.check_output(where, text=True).startswith(str(site))
        opened.save(program.saved_as, program.text)
        for command in commands(session.text):
            # Without `env`, the shell would run `holon` in this process.
            line = f"env {command.line}" if command.line.startswith("holon") else command.line
            code, printed = opened.run(command._replace(line=line))
            assert code == 0, (command.line, printed)
            assert not command.output or same(command.output, printed, False), printed
