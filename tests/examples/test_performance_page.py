"""`docs/performance.md`: the benchmarks accept its commands.

Nothing is measured here, as that takes minutes.
"""

import re
import shlex

import pytest

from benchmarks import cli
from benchmarks.table import WORKS
from tests.examples.pages import REPOSITORY

PAGE = (REPOSITORY / "docs" / "performance.md").read_text()
COMMANDS = re.findall(r"^\$ python -m benchmarks ?(.*)$", PAGE, re.MULTILINE)


@pytest.mark.parametrize("arguments", COMMANDS)
def test_a_command_runs_the_benchmarks_that_it_names(arguments, monkeypatch, tmp_path, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(cli, "measure", lambda *_: 1.0)
    monkeypatch.setattr(cli, "absent", lambda *_: None)
    assert cli.main(shlex.split(arguments)) in (0, 1)  # 1: the invented values miss a target
    printed = capsys.readouterr().out
    named = re.search(r"--only (\S+)", arguments)
    for work in WORKS:
        chosen = named is None or work.name in named[1].split(",")
        assert (work.title in printed) == chosen
