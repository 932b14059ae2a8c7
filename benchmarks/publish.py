"""Measures the rows of the manual and the README in one run, and writes their tables.

Run `python -m benchmarks.publish` on an idle machine. A page marks the place of a table with a
comment such as `<!-- figures: actors -->`. If a measurement fails, no page is changed.
With names of tables as arguments, it measures and writes only those, and their rows in the README.
"""

import re
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from benchmarks.presence import absent
from benchmarks.process import measure
from benchmarks.published_rows import TABLES, Row
from benchmarks.running import run_work
from benchmarks.table import WORKS
from benchmarks.work import OURS

PAGES = ("README.md", "docs/performance.md")
_REPEAT = 3
_HEAD = "| Benchmark | Holon | Compared with | Its result | Ratio |\n|---|---|---|---|---|\n"
_MARKED_TABLE = re.compile(r"<!-- figures: (\w+) -->\n\n(?:\|.*\n)+")


def _measure_row(row: Row) -> list[str]:
    """Return a line of the table for each peer of a row."""
    work = next(work for work in WORKS if work.name == row.work)
    ours, *others = work.entrants
    rivals = [entrant for entrant in others if entrant.is_among(row.peers)]
    work = replace(work, entrants=(ours, *rivals))
    outcomes = run_work(work, repeat=_REPEAT, quick=False, measure=measure, absent=absent)
    medians = {}
    for system, outcome in outcomes.items():
        if outcome.value is None:
            reason = outcome.failure or f"{outcome.absent} is not installed"
            sys.exit(f"{row.work} has no result for {system}: {reason}")
        medians[system] = outcome.value

    unit = work.unit
    lines = []
    first_cells = f"{row.label} | {unit.show(medians[OURS])}"
    for peer in row.peers:
        setups = [entrant.system for entrant in rivals if entrant.is_among([peer])]
        ratio, best = min((unit.ratio(medians[OURS], medians[setup]), setup) for setup in setups)
        line = f"| {first_cells} | {best} | {unit.show(medians[best])} | {round_ratio(ratio)}x |\n"
        lines.append(line.replace(" us |", " µs |"))
        first_cells = "|"
    return lines


def round_ratio(ratio: float) -> str:
    """Return a ratio with two digits, because it varies by a fifth between runs."""
    rounded = float(f"{ratio:.2g}")
    return f"{rounded:.0f}" if rounded >= 10 else f"{rounded:#.2g}"


def publish(root: Path, only: Sequence[str] = ()) -> None:
    """Measure all tables, or `only` these, and replace them in the pages below `root`."""
    if not TABLES.keys() >= set(only):
        sys.exit(f"the tables are: {', '.join(TABLES)}")
    tables = dict.fromkeys(only or TABLES, _HEAD)
    for name in tables:
        for row in TABLES[name]:
            lines = "".join(_measure_row(row))
            print(lines, end="", flush=True)
            tables[name] += lines
    readme, manual = (root / page for page in PAGES)
    _replace_tables(manual, tables)
    _replace_tables(readme, {"headlines": _select_headlines(manual.read_text("utf-8"))})


def _select_headlines(manual_text: str) -> str:
    """Return the table of the README, whose lines are copies of the manual's."""
    labels = [row.label for rows in TABLES.values() for row in rows if row.is_headline]
    starts = tuple(f"| {label} |" for label in labels)
    lines = manual_text.splitlines(keepends=True)
    return _HEAD + "".join(line for line in lines if line.startswith(starts))


def _replace_tables(page: Path, tables: dict[str, str]) -> None:
    def new_table(mark: re.Match[str]) -> str:
        if mark[1] not in tables:
            return mark[0]
        return f"<!-- figures: {mark[1]} -->\n\n{tables[mark[1]]}"

    page.write_text(_MARKED_TABLE.sub(new_table, page.read_text("utf-8")), "utf-8")


if __name__ == "__main__":
    publish(Path(__file__).parents[1], sys.argv[1:])
