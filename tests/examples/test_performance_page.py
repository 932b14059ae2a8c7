"""The benchmarks accept the commands on the two pages of figures.

Nothing is measured here, as that takes minutes.
"""

import re
import shlex
import subprocess

import pytest

from benchmarks import cli
from benchmarks.table import WORKS
from tests.examples.pages import REPOSITORY

PAGE = (REPOSITORY / "docs" / "performance.md").read_text()
WITHOUT_PEERS = (REPOSITORY / "benchmarks" / "against-itself.md").read_text()
PROGRAM = "python -m benchmarks"
COMMAND = re.compile(rf"^\$ ({PROGRAM}(?: .*)?)$", re.MULTILINE)
BENCHMARKS = COMMAND.findall(PAGE)
MAKE = "make bench"
COMMANDS = [MAKE, *BENCHMARKS]


@pytest.mark.parametrize("command", [*BENCHMARKS, *COMMAND.findall(WITHOUT_PEERS)])
def test_a_command_runs_the_benchmarks_that_it_names(command, monkeypatch, tmp_path, capsys):
    arguments = command.removeprefix(PROGRAM)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(cli, "measure", lambda *_: 1.0)
    monkeypatch.setattr(cli, "absent", lambda *_: None)
    assert cli.main(shlex.split(arguments)) in (0, 1)  # 1: the invented values miss a target
    printed = capsys.readouterr().out
    named = re.search(r"--only (\S+)", arguments)
    for work in WORKS:
        chosen = named is None or work.name in named[1].split(",")
        assert (f"{work.title} " in printed) == chosen  # another title may start with this one


@pytest.mark.system
def test_make_runs_all_benchmarks():
    recipe = subprocess.check_output(
        [*MAKE.split(), "--dry-run", "--no-print-directory", "ARGS="], cwd=REPOSITORY, text=True
    )
    assert recipe.strip().endswith(f"/bin/{PROGRAM}")
