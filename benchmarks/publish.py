"""Measures the rows of the manual and the README in one run, and writes their tables.

Run `python -m benchmarks.publish` on an idle machine. A page marks the place of a table with a
comment such as `<!-- figures: actors -->`. If a measurement fails, no page is changed.
With names of tables or of their works as arguments, it measures and writes only those. The README's
table is always copied from the manual, so the argument `headlines` writes it without measuring.
"""

import re
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from benchmarks.presence import absent
from benchmarks.process import measure
from benchmarks.published_rows import HEADLINES, TABLES, Headline, Row
from benchmarks.running import run_work
from benchmarks.table import WORKS
from benchmarks.work import OURS

PAGES = ("README.md", "docs/performance.md")
_README_TABLE = "headlines"
_HEAD = "| Benchmark | Holon | Compared with | Its result | Ratio |\n|---|---|---|---|---|\n"
_MARKED_TABLE = re.compile(r"<!-- figures: (\w+) -->\n\n(?:\|.*\n)+")


def _measure_row(row: Row) -> list[str]:
    """Return a line of the table for each peer of a row."""
    work = next(work for work in WORKS if work.name == row.work)
    ours, *others = work.entrants
    rivals = [entrant for entrant in others if entrant.is_among(row.peers)]
    work = replace(work, entrants=(ours, *rivals))
    outcomes = run_work(work, repeat=row.rounds, quick=False, measure=measure, absent=absent)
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
    """Measure all rows, or `only` some tables and works, and write the pages below `root`."""
    names = [*TABLES, _README_TABLE]
    works = [row.work for rows in TABLES.values() for row in rows]
    if not {*names, *works} >= set(only):
        sys.exit(f"the tables are: {', '.join(names)}")
    readme, manual = (root / page for page in PAGES)
    old_lines = manual.read_text("utf-8").splitlines()
    tables = {}
    for name, rows in TABLES.items():
        chosen = [row for row in rows if not only or name in only or row.work in only]
        if not chosen:
            continue
        tables[name] = _HEAD
        for row in rows:
            lines = "".join(_measure_row(row) if row in chosen else _copy_row(row, old_lines))
            print(lines, end="", flush=True)
            tables[name] += lines
    _replace_tables(manual, tables)
    manual_lines = manual.read_text("utf-8").splitlines()
    headlines = "".join(_copy_headline(headline, manual_lines) for headline in HEADLINES)
    _replace_tables(readme, {_README_TABLE: _HEAD + headlines})


def _copy_headline(headline: Headline, manual_lines: list[str]) -> str:
    """Return a line of the README's table, with the figures that the manual has for it."""
    (row,) = [row for rows in TABLES.values() for row in rows if row.work == headline.work]
    lines = _copy_row(row, manual_lines)
    # Only the first line of a row has Holon's figure.
    _, ours, *_ = _split_cells(lines[0])
    *_, theirs, ratio = _split_cells(lines[row.peers.index(headline.peer)])
    return f"| {headline.label} | {ours} | {headline.peer_label} | {theirs} | {ratio} |\n"


def _copy_row(row: Row, manual_lines: list[str]) -> list[str]:
    """Return the lines that the manual has for a row, one for each peer."""
    starts = [
        index for index, line in enumerate(manual_lines) if line.startswith(f"| {row.label} |")
    ]
    if len(starts) != 1:
        sys.exit(f"the manual must have one row {row.label!r}, and has {len(starts)}")
    return [f"{line}\n" for line in manual_lines[starts[0] : starts[0] + len(row.peers)]]


def _split_cells(line: str) -> list[str]:
    return [cell.strip() for cell in line.split("|")[1:-1]]


def _replace_tables(page: Path, tables: dict[str, str]) -> None:
    def new_table(mark: re.Match[str]) -> str:
        if mark[1] not in tables:
            return mark[0]
        return f"<!-- figures: {mark[1]} -->\n\n{tables[mark[1]]}"

    page.write_text(_MARKED_TABLE.sub(new_table, page.read_text("utf-8")), "utf-8")


if __name__ == "__main__":
    publish(Path(__file__).parents[1], sys.argv[1:])
