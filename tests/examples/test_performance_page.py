"""The benchmarks accept the commands on the pages of figures.

Nothing is measured here, as that takes minutes.
"""

import re
import shlex
import subprocess

import pytest

from benchmarks import cli
from benchmarks.table import WORKS
from tests.examples.pages import REPOSITORY

WITH_PEERS = (REPOSITORY / "benchmarks" / "against-peers.md").read_text()
WITHOUT_PEERS = (REPOSITORY / "benchmarks" / "against-itself.md").read_text()
PROGRAM = "python -m benchmarks"
COMMAND = re.compile(rf"^\$ ({PROGRAM}(?: .*)?)$", re.MULTILINE)
COMMANDS = {"make bench": PROGRAM, "make figures": f"{PROGRAM}.publish"}


@pytest.mark.parametrize("command", [PROGRAM, *COMMAND.findall(WITH_PEERS + WITHOUT_PEERS)])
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
@pytest.mark.parametrize("make", COMMANDS)
def test_make_runs_the_benchmarks(make):
    recipe = subprocess.check_output(
        [*make.split(), "--dry-run", "--no-print-directory", "ARGS="], cwd=REPOSITORY, text=True
    )
    assert recipe.strip().endswith(f"/bin/{COMMANDS[make]}")
