"""The `commit-msg` hook: rejects a commit message with a long subject, or without a body."""

from __future__ import annotations

import re
import sys
from pathlib import Path

SUBJECT_MAX = 60

_WRITTEN_BY_GIT = ("Merge ", 'Revert "', 'Reapply "', "fixup! ", "squash! ", "amend! ")
_SCISSORS = re.compile(r"^# -+ >8 -+$", re.MULTILINE)  # `git commit --verbose` puts the diff below
_TRAILER = re.compile(r"\w+(-\w+)+: ")  # such as "Signed-off-by: "


def problems_of(message: str) -> list[str]:
    """Return what the author has to change."""
    written = _SCISSORS.split(message)[0]
    lines = [line.rstrip() for line in written.splitlines() if not line.startswith("#")]
    subject, *rest = "\n".join(lines).strip().split("\n")
    if not subject or subject.startswith(_WRITTEN_BY_GIT):  # git rejects an empty message itself
        return []

    problems = []
    if len(subject) > SUBJECT_MAX:
        problems.append(f"shorten the subject from {len(subject)} to {SUBJECT_MAX} characters")
    if rest and rest[0]:
        problems.append("put an empty line after the subject")
    if not any(line and not _TRAILER.match(line) for line in rest):
        problems.append("add a body that says why")
    return problems


if __name__ == "__main__":
    found = problems_of(Path(sys.argv[1]).read_text(encoding="utf-8", errors="replace"))
    sys.exit("\n".join(f"commit message: {problem}" for problem in found) or None)
