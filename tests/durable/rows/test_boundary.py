"""Other packages change a job through the transitions in `rows`, with few exceptions."""

from __future__ import annotations

import ast
from collections import defaultdict
from dataclasses import fields
from pathlib import Path
from typing import NamedTuple

import pytest

import holon_actors
from holon_actors.persistence.rows import Head, JobRecord

pytestmark = pytest.mark.slow

PACKAGE = Path(holon_actors.__file__).parent
USERS_OF_ROWS = ("durable", "persistence", "stored")

ASSIGNMENTS_MAX = 59  # Lower this when you name a further transition. Never raise it.

FIELDS = {layout: {field.name for field in fields(layout)} for layout in (Head, JobRecord)}
# An assignment is recognized by the end of the expression for its object.
ENDINGS = {Head: ("head", "visible[index]"), JobRecord: ("record", "backoff", "counter", "inner")}
# In this package, a bare `head` is that of an entity.
STORED = "stored/"


class Assignment(NamedTuple):
    field: str
    path: str
    line: int


def find_assignments(source: str, path: str) -> list[Assignment]:
    """Return the assignments to fields of a job's head or of a record."""
    assignments = []
    for node in ast.walk(ast.parse(source)):
        if not (isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)):
            continue
        owner = ast.unparse(node.value)
        if path.startswith(STORED) and not owner.endswith("job.head"):
            continue
        for layout, endings in ENDINGS.items():
            if owner.endswith(endings) and node.attr in FIELDS[layout]:
                assignments.append(Assignment(f"{layout.__name__}.{node.attr}", path, node.lineno))
    return assignments


@pytest.fixture(scope="module")
def assignments() -> list[Assignment]:
    """The assignments outside of `persistence/rows`."""
    all_paths = (path for name in USERS_OF_ROWS for path in (PACKAGE / name).rglob("*.py"))
    paths = [path for path in all_paths if path.parent.name != "rows"]
    return [
        assignment
        for path in paths
        for assignment in find_assignments(path.read_text(), path.relative_to(PACKAGE).as_posix())
    ]


def test_every_form_of_assignment_is_recognized() -> None:
    source = "self._head.crashes += 1\ndata, call.record.data = a\nhead.owner = record.order = b"
    names = {assignment.field for assignment in find_assignments(source, "host/any.py")}
    assert names == {"Head.crashes", "JobRecord.data", "Head.owner", "JobRecord.order"}


def test_the_assignments_to_the_rows_of_jobs_in_other_packages_do_not_grow(assignments) -> None:
    assert len(assignments) <= ASSIGNMENTS_MAX, "add a transition to persistence/rows"


def test_no_field_is_assigned_by_three_files_of_other_packages(assignments) -> None:
    writers = defaultdict(set)
    for assignment in assignments:
        writers[assignment.field].add(assignment.path)
    assert {field: paths for field, paths in writers.items() if len(paths) >= 3} == {}
