"""The hook that checks commit messages."""

from __future__ import annotations

import runpy
import subprocess
import sys
from pathlib import Path

import pytest

HOOK = Path(__file__).parents[1] / ".ci" / "commit_message.py"
problems_of = runpy.run_path(str(HOOK))["problems_of"]

NO_BODY = "add a body that says why"
SCISSORS = "# ------------------------ >8 ------------------------"


@pytest.mark.parametrize(
    "message",
    [
        "Add a limit\n\nThe queue grew without bound.\n",
        "\n# a comment\nAdd a limit\n\nWhy: the queue grew.\n",
        f"{'x' * 60}\n\nA reason.",
        "Merge branch 'limits'\n",
        "fixup! Add a limit\n",
        "",
    ],
)
def test_a_short_subject_with_a_body_and_the_messages_of_git_are_accepted(message: str) -> None:
    assert problems_of(message) == []


@pytest.mark.parametrize(
    ("message", "problem"),
    [
        (f"{'x' * 61}\n\nA reason.", "shorten the subject from 61 to 60 characters"),
        ("Add a limit\nA reason.", "put an empty line after the subject"),
        ("Add a limit\n", NO_BODY),
        ("Add a limit\n\n# Please enter the commit message\n", NO_BODY),
        ("Add a limit\n\nSigned-off-by: Ada <ada@example.com>\n", NO_BODY),
        (f"Add a limit\n\n{SCISSORS}\ndiff --git a/x b/x\n", NO_BODY),
    ],
)
def test_a_long_subject_or_a_missing_body_is_rejected(message: str, problem: str) -> None:
    assert problems_of(message) == [problem]


@pytest.mark.system
@pytest.mark.parametrize(("body", "code"), [("A reason.", 0), ("", 1)])
def test_the_exit_code_stops_the_commit(tmp_path: Path, body: str, code: int) -> None:
    file = tmp_path / "COMMIT_EDITMSG"
    file.write_text(f"Add a limit\n\n{body}\n")
    done = subprocess.run([sys.executable, HOOK, file], capture_output=True, text=True, check=False)
    assert (done.returncode, NO_BODY in done.stderr) == (code, bool(code))
