"""Adds recorded runs to a file of test cases."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from holon_actors.cli.errors import CaseFileError
from holon_actors.cli.output import write_file
from holon_actors.typed_values.json_values import exact_json, exact_value, with_marks
from holon_actors.viz import Recording

__all__ = ["add_case"]


def add_case(path: str, recording: Recording, name: str | None) -> str:
    """Append a run to a JSON file of cases, which is made if it does not exist. Returns the name of
    the case.

    Raises CaseFileError, OutputRejected and `RecordingError`.
    """
    cases = _read(path)
    taken = {case.get("name") for case in cases if isinstance(case, dict)}
    if name is not None and name in taken:
        raise CaseFileError(f"test cases {path!r}", f"{name!r} is there already")
    case = recording.test_case(name)
    first, number = case["name"], 1
    while case["name"] in taken:
        number += 1
        case["name"] = f"{first} {number}"
    case["input"] = with_marks(case["input"])
    write_file(path, exact_json([*cases, case], for_people=True) + "\n")
    return str(case["name"])


def _read(path: str) -> list[Any]:
    where = f"test cases {path!r}"
    try:
        cases = exact_value(Path(path).read_text("utf-8-sig"))
        exact_json(cases)  # refuses NaN
    except FileNotFoundError:
        return []
    except (OSError, ValueError) as error:
        raise CaseFileError(where, f"not JSON that a case can be added to: {error}") from None
    if not isinstance(cases, list):
        raise CaseFileError(where, "not a list of cases")
    return cases
