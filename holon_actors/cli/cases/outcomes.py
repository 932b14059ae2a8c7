"""Reports the outcomes of `holon test` as text, JSON or JUnit XML.

Pure: outcomes in, text out.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from holon_actors.cli.cases.difference import MISSING, Difference
from holon_actors.cli.output.reporting import printable
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.flows.signatures.json_input import UnknownKey

_NOT_XML = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")

Status = Literal["passed", "failed", "skipped"]

VALUE_LIMIT = 300  # the most characters of a value or reason in the text report


@dataclass(frozen=True, kw_only=True)
class CaseOutcome:
    """The outcome of a case."""

    name: str
    flow: str
    status: Status
    duration_s: float = 0.0
    reason: str = ""  # why the case has failed
    places: list[Difference] = field(default_factory=list)  # where the result differs
    unknown_keys: tuple[UnknownKey, ...] = ()  # keys of the input that no field takes
    crashes: int | None = None  # with `--crashes`, the number of runs that had a crash
    notes: tuple[str, ...] = ()


def counts(outcomes: Sequence[CaseOutcome]) -> dict[str, int]:
    """Return the number of cases by status."""
    by_status = Counter(outcome.status for outcome in outcomes)
    return {status: by_status[status] for status in ("passed", "failed", "skipped")}


def as_lines(outcomes: Sequence[CaseOutcome]) -> Iterator[str]:
    """Yield the report as text: a line per case, with the reason below a failed case."""
    for outcome in outcomes:
        yield _headline(outcome)
        yield from (f"        {line}" for line in _details(outcome))

    numbers = counts(outcomes)
    total_s = sum(outcome.duration_s for outcome in outcomes)
    summary = ", ".join(f"{count} {status}" for status, count in numbers.items() if count)
    yield f"{summary or 'nothing ran'} in {total_s:.2f}s"


def as_data(outcomes: Sequence[CaseOutcome]) -> dict[str, Any]:
    """Return the report in JSON form."""
    return {**counts(outcomes), "cases": [_case_data(outcome) for outcome in outcomes]}


def as_junit(outcomes: Sequence[CaseOutcome], suite: str) -> str:
    """Return the report as JUnit XML."""
    numbers = counts(outcomes)
    root = Element("testsuites")
    element = SubElement(
        root,
        "testsuite",
        name=_xml(suite),
        tests=str(len(outcomes)),
        failures=str(numbers["failed"]),
        errors="0",
        skipped=str(numbers["skipped"]),
        time=f"{sum(outcome.duration_s for outcome in outcomes):.3f}",
    )
    for outcome in outcomes:
        _add_case(element, outcome)
    indent(root)
    return tostring(root, encoding="unicode", xml_declaration=False)


def _headline(outcome: CaseOutcome) -> str:
    word = {"passed": "ok", "failed": "FAILED", "skipped": "skipped"}[outcome.status]
    facts = f"{outcome.duration_s * 1000:.0f} ms"
    if outcome.crashes is not None:
        noun = "crash" if outcome.crashes == 1 else "crashes"
        facts += f", {outcome.crashes} {noun}"
    return f"{word:<7} {printable(outcome.name)} ({facts})"


def _details(outcome: CaseOutcome) -> Iterator[str]:
    if outcome.reason:
        yield _cut(printable(outcome.reason))
    for text in outcome.notes:
        yield _cut(printable(f"note: {text}"))
    for place in outcome.places:
        yield f"at {printable(place.path)}"
        yield f"  expected: {_value(place.expected)}"
        yield f"  actual:   {_value(place.actual)}"


def _value(value: Any) -> str:
    if value is MISSING:
        return "(missing)"
    return _cut(json_line(value))


def _cut(text: str) -> str:
    return text if len(text) <= VALUE_LIMIT else f"{text[:VALUE_LIMIT]}... ({len(text)} characters)"


def _case_data(outcome: CaseOutcome) -> dict[str, Any]:
    data: dict[str, Any] = {
        "name": outcome.name,
        "flow": outcome.flow,
        "status": outcome.status,
        "duration_s": round(outcome.duration_s, 6),
        "reason": outcome.reason,
        "differences": [_place_data(place) for place in outcome.places],
        "unknown_keys": [{"path": key.path, "meant": key.meant} for key in outcome.unknown_keys],
    }
    if outcome.crashes is not None:
        data |= {"crashes": outcome.crashes, "notes": outcome.notes}
    return data


def _place_data(place: Difference) -> dict[str, Any]:
    """Return a difference in JSON form. A side without a value has no key, since null would be a
    value.
    """
    sides = {"expected": place.expected, "actual": place.actual}
    return {"path": place.path} | {
        side: value for side, value in sides.items() if value is not MISSING
    }


def _add_case(parent: Element, outcome: CaseOutcome) -> None:
    case = SubElement(
        parent,
        "testcase",
        name=_xml(outcome.name),
        classname=_xml(outcome.flow),
        time=f"{outcome.duration_s:.3f}",
    )
    if outcome.status == "skipped":
        SubElement(case, "skipped")
    elif outcome.status == "failed":
        failure = SubElement(case, "failure", message=_xml(outcome.reason))
        failure.text = _xml("\n".join(_details(outcome)))


def _xml(text: str) -> str:
    """Replace the characters that XML 1.0 cannot contain."""
    return _NOT_XML.sub("\N{REPLACEMENT CHARACTER}", text)
