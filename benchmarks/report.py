"""The report: one work as lines for a person, all of them as data for a file. Pure."""

from benchmarks.outcome import SKIPPED, Outcome
from benchmarks.units import Unit
from benchmarks.verdict import Verdict
from benchmarks.work import OURS, Absolute, Entrant, Work

HEADER = ("benchmark", "holon", "compared with", "its result", "ratio", "target", "verdict")
WIDTHS = (40, 11, 21, 11, 9, 12, 10)
LEGEND = "Above 1x Holon is better. A ratio in parentheses compares Holon with itself."

Cells = tuple[str, str, str, str, str, str, str]


def line(cells: Cells) -> str:
    """One line of the table; a cell that is too long pushes, it is never cut."""
    padded = (cell.ljust(width) for cell, width in zip(cells, WIDTHS, strict=True))
    return " ".join(padded).rstrip()


def table_lines(
    work: Work, outcomes: dict[str, Outcome], verdicts: tuple[Verdict, ...]
) -> list[str]:
    """The work as table lines: one per absolute target, per peer, and per tuned variant."""
    rows = [
        _absolute_row(work.unit, verdict.target, verdict)
        for verdict in verdicts
        if isinstance(verdict.target, Absolute)
    ]
    others = [entrant for entrant in work.entrants[1:] if not entrant.tuned]
    rows += [_peer_row(work.unit, OURS, other, outcomes, verdicts) for other in others]
    ours = outcomes[OURS]
    heads = [(work.title, _shown(work.unit, ours))] + [("", "")] * (len(rows) - 1)
    lines = [line((*head, *row)) for head, row in zip(heads, rows, strict=True)]
    lines += [_tuned_line(work, entrant, outcomes) for entrant in work.entrants if entrant.tuned]
    failures = [(system, o.failure) for system, o in outcomes.items() if o.failure is not None]
    return lines + [f"  {system} failed: {why.splitlines()[-1]}" for system, why in failures]


def _tuned_line(work: Work, variant: Entrant, outcomes: dict[str, Outcome]) -> str:
    """The variant beside the first peer, or beside Holon's defaults if there is no peer."""
    peer = next((entrant for entrant in work.entrants if not entrant.is_holon), work.entrants[0])
    head = (f"  tuned: {variant.system}", _shown(work.unit, outcomes[variant.system]))
    return line((*head, *_peer_row(work.unit, variant.system, peer, outcomes, ())))


def _absolute_row(unit: Unit, target: Absolute, verdict: Verdict) -> tuple[str, str, str, str, str]:
    side = ">=" if unit.better == "more" else "<="
    bound = f"{side} {unit.show(target.bound)}"
    return ("(fixed bound)", "", _ratio(verdict.ratio), bound, verdict.holds)


def _peer_row(
    unit: Unit,
    holon: str,
    peer: Entrant,
    outcomes: dict[str, Outcome],
    verdicts: tuple[Verdict, ...],
) -> tuple[str, str, str, str, str]:
    ours, theirs = outcomes[holon].value, outcomes[peer.system].value
    ratio = _ratio(None if ours is None or theirs is None else unit.ratio(ours, theirs))
    judged = [verdict for verdict in verdicts if verdict.peer == peer.system]
    return (
        peer.system,
        _shown(unit, outcomes[peer.system]),
        f"({ratio})" if ratio and peer.is_holon else ratio,
        ", ".join(str(verdict.target) for verdict in judged),
        ", ".join(verdict.holds for verdict in judged),
    )


def _shown(unit: Unit, outcome: Outcome) -> str:
    if outcome.absent is not None:
        return SKIPPED if outcome.absent == SKIPPED else "unavailable"
    return "failed" if outcome.value is None else unit.show(outcome.value)


def _ratio(ratio: float | None) -> str:
    return "" if ratio is None else f"{ratio:.2f}x"


def as_json(
    work: Work, outcomes: dict[str, Outcome], verdicts: tuple[Verdict, ...]
) -> dict[str, object]:
    """The work for the report file; values in base units (per second, bytes, seconds)."""
    return {
        "work": work.name,
        "title": work.title,
        "better": work.unit.better,
        "systems": {system: outcome.as_json() for system, outcome in outcomes.items()},
        "targets": [_verdict_json(verdict) for verdict in verdicts],
    }


def _verdict_json(verdict: Verdict) -> dict[str, object]:
    target = verdict.target
    if isinstance(target, Absolute):
        wanted: dict[str, object] = {"bound": target.bound}
    else:
        wanted = {"factor": target.factor, "peers": list(target.peers), "judged_by": verdict.peer}
    return {**wanted, "ratio": verdict.ratio, "verdict": verdict.holds}
