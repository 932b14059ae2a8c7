"""Test cases: reads them from parsed JSON, and decides whether a result or error satisfies a case.

Pure: JSON in, `Case` objects and reasons out. Flows are run elsewhere, in `suite.py`.

A cell of a CSV file can have two *readings*: `5` is a number or a string. Its `Document` has the
first reading as `value`, and the second as `other`.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any

from holon_actors.cli.cases.difference import EXACT, MISSING, Difference, Tolerance, differences
from holon_actors.cli.errors import CaseFileError, InputRejected
from holon_actors.cli.formats import Document, parse_text
from holon_actors.cli.input.arguments import inline_document
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.errors import ConfigError
from holon_actors.typed_values.json_values import without_marks
from holon_actors.typed_values.units import parse_duration

KEYS = frozenset({"name", "input", "expected", "error", "approx", "flow", "timeout", "events"})

# The tolerance of `"approx": true`: six digits, as in most test frameworks.
USUAL_TOLERANCE = Tolerance(relative=1e-6, absolute=1e-12)

# In a CSV file, the cells of these columns may hold JSON.
_JSON_CELLS = frozenset({"input", "expected", "approx", "events"})


@dataclass(frozen=True)
class ErrorPattern:
    """The error that a case expects: a type name, or a part of "Type: message". An empty pattern
    matches any error.
    """

    text: str = ""

    def fits(self, error: BaseException) -> bool:
        """Return whether the pattern matches `error`, by the name of its class or of a base class,
        or by its text.
        """
        names = {kind.__name__ for kind in type(error).__mro__}
        return self.text in names or self.text in f"{type(error).__name__}: {error}"


AnyError = ErrorPattern()


@dataclass(frozen=True, kw_only=True)
class Case:
    """An input and its expected outcome: the result `expected`, or an error if `error` is not None.

    With MISSING as `input`, the flow's parameters keep their defaults. In `input` and `expected`,
    the cell of a table is a `Document`, which may have two readings.
    """

    name: str
    input: Any
    expected: Any = None
    error: ErrorPattern | None = None
    tolerance: Tolerance = EXACT
    flow: str | None = None
    timeout_s: float | None = None
    events: tuple[tuple[str, Any], ...] = ()  # the name and value of each event


def parse_cases(content: Any, where: str) -> list[Case]:
    """Return the cases in a parsed file. Raises CaseFileError that names case and key."""
    if not isinstance(content, list):
        raise CaseFileError(where, f"expected a list of cases, got {_kind(content)}")
    if not content:
        raise CaseFileError(where, "has no cases")

    cases = [_parse(entry, index, where) for index, entry in enumerate(content)]
    names: set[str] = set()
    for index, case in enumerate(cases):
        if case.name in names:
            raise CaseFileError(
                f"{where}, case {index}, key 'name'", f"{case.name!r} is used twice"
            )
        names.add(case.name)
    return cases


def select(cases: list[Case], pattern: str | None) -> list[Case]:
    """Return the cases whose name contains `pattern`, or matches it if it has wildcards."""
    if pattern is None:
        return cases
    if set(pattern) & set("*?["):
        matching = [case for case in cases if fnmatchcase(case.name, pattern)]
        if matching:
            return matching
    # A name such as `zero[0]` has wildcards itself, and does not match as a pattern.
    return [case for case in cases if pattern in case.name]


def judge_result(case: Case, result: Any) -> tuple[str, list[Difference]]:
    """Compare a result, in JSON form, with the expected one. Returns the reason for the failure and
    the differences; both are empty if the case passes.
    """
    if case.error is not None:
        return f"expected {_error_text(case.error)}, got the result {json_line(result)}", []
    places = differences(_expected(case, result), result, case.tolerance)
    reason = "the result differs" if places else ""
    return reason, places


def _expected(case: Case, result: Any) -> Any:
    """Return the expected value. A CSV cell such as 5 counts as text if the result is a string."""
    cell = case.expected
    if not isinstance(cell, Document):
        return cell
    reading = cell.other if cell.other is not None and isinstance(result, str) else cell
    return without_marks(reading.value)


def judge_error(case: Case, error: BaseException) -> str:
    """Return the reason why `error` fails the case, or "" if the case expects this error."""
    actual = f"{type(error).__name__}: {error}"
    if case.error is None:
        return f"expected a result, got {actual}"
    return "" if case.error.fits(error) else f"expected {_error_text(case.error)}, got {actual}"


def _error_text(pattern: ErrorPattern) -> str:
    return pattern.text or "any error"


def _parse(entry: Any, index: int, where: str) -> Case:
    place = f"{where}, case {index}"
    if not isinstance(entry, dict):
        raise CaseFileError(place, f"expected an object, got {_kind(entry)}")
    _check_keys(entry, place)
    # The parser has marked bytes and exact numbers in the values. Only the input keeps these marks,
    # which are needed later to convert it to the flow's types.
    case_input = entry.get("input", MISSING)
    entry = without_marks({**entry, "input": None})
    return Case(
        name=_text(entry, "name", place) or f"case {index}",
        input=case_input,
        expected=entry.get("expected"),
        error=_error(entry, place),
        tolerance=_tolerance(entry, place),
        flow=_text(entry, "flow", place),
        timeout_s=_timeout(entry, place),
        events=_events(entry, place),
    )


def _check_keys(entry: Mapping[str, Any], place: str) -> None:
    for key in entry:
        if key not in KEYS:
            valid_keys = ", ".join(sorted(KEYS))
            raise CaseFileError(
                f"{place}, key {key!r}", f"unknown key; valid keys are {valid_keys}"
            )
    if ("expected" in entry) == ("error" in entry):
        raise CaseFileError(place, "needs either 'expected' or 'error'")


def _text(entry: Mapping[str, Any], key: str, place: str) -> str | None:
    value = entry.get(key)
    if key in entry and (not isinstance(value, str) or not value):
        raise CaseFileError(f"{place}, key {key!r}", f"expected a string, got {_kind(value)}")
    return value


def _error(entry: Mapping[str, Any], place: str) -> ErrorPattern | None:
    if "error" not in entry:
        return None
    value = entry["error"]
    if value is True:
        return AnyError
    if isinstance(value, str) and value:
        return ErrorPattern(value)
    raise CaseFileError(f"{place}, key 'error'", f"expected a string or true, got {_kind(value)}")


def _tolerance(entry: Mapping[str, Any], place: str) -> Tolerance:
    value = entry.get("approx", False)
    if isinstance(value, bool):
        return USUAL_TOLERANCE if value else EXACT
    if isinstance(value, (int, float)) and value >= 0:
        return Tolerance(absolute=value)
    raise CaseFileError(
        f"{place}, key 'approx'", f"expected a tolerance or true, got {_kind(value)}"
    )


def _timeout(entry: Mapping[str, Any], place: str) -> float | None:
    if "timeout" not in entry:
        return None
    where = f"{place}, key 'timeout'"
    value = entry["timeout"]
    if isinstance(value, bool) or not isinstance(value, (int, float, str)):
        raise CaseFileError(where, f"expected a duration, got {_kind(value)}")
    try:
        seconds = parse_duration(value)
    except ConfigError as error:
        raise CaseFileError(where, str(error)) from error

    if seconds <= 0:
        raise CaseFileError(where, f"{value!r} must be greater than zero")
    return seconds


def _events(entry: Mapping[str, Any], place: str) -> tuple[tuple[str, Any], ...]:
    events = entry.get("events", [])
    if not isinstance(events, list) or not all(map(_is_event, events)):
        expected = 'expected a list such as [{"name": "approved", "value": true}]'
        raise CaseFileError(f"{place}, key 'events'", expected)
    return tuple((event["name"], event.get("value")) for event in events)


def _is_event(event: Any) -> bool:
    has_keys = isinstance(event, dict) and event.keys() <= {"name", "value"}
    return has_keys and isinstance(event.get("name"), str) and bool(event["name"])


def _kind(value: Any) -> str:
    """Describe a JSON value for an error message."""
    match value:
        case None:
            return "null"
        case bool():
            return "true" if value else "false"
        case dict():
            return "an object"
        case list():
            return "a list"
        case str():
            return "a string" if value else "an empty string"
        case _:
            return f"the number {value}"


def read_case_table(text: str, where: str) -> Document:
    """Read the cases of a CSV file, which may have a title, and `Input` for `input`. No cell is
    converted, because a case may test an invalid one.
    """
    with suppress(InputRejected):
        document = parse_text(text, where, "csv")
        if all(key in KEYS for row in document.value for key, cell in row.items() if cell):
            return document
    from holon_actors.cli.formats import sheets  # noqa: PLC0415  # rarely needed

    outcome = sheets.RowField(("expected", "error"), is_required=True)
    others = [sheets.RowField((key,), is_required=False) for key in sorted(KEYS)]
    table = sheets.read_sheet(text, where, sheets.RowType([outcome, *others]))
    return Document(table.rows, table.notes, has_rows=True, cells=True)


def case_entries(document: Document, where: str) -> Any:
    """Return the value that `parse_cases` takes.

    TOML has no lists at the top: an object with nothing but `cases` stands for that list. In a
    table, an empty cell is left out; `input`, `expected` and `approx` are JSON or plain text.

    Raises InputRejected for broken JSON in a cell.
    """
    value = document.value
    if document.other is not None and type(value) is dict:
        value = document.other.value
    if type(value) is dict and value.keys() == {"cases"}:
        value = value["cases"]
    if document.cells:
        return [_entry(row, f"{where}, case {index}") for index, row in enumerate(value)]
    return value


def _entry(row: Mapping[str, str], where: str) -> dict[str, Any]:
    """Return a row of a CSV file as the object that describes a case."""
    entry: dict[str, Any] = {key: cell for key, cell in row.items() if cell}
    for key in entry.keys() & _JSON_CELLS:
        parsed = inline_document(row[key], f"{where}, key {key!r}", exact=True)
        document = parsed or Document(row[key])
        # The flow decides whether a cell such as 5 is a number or a string.
        entry[key] = document.value if key in ("approx", "events") else document
    if entry.get("error") == "true":
        entry["error"] = True
    return entry
