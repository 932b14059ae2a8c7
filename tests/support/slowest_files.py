"""Prints the files whose tests have taken longest, so that a slow run shows its cause."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

_SHOWN = 15


class SlowestFiles:
    """A plugin of pytest. A test's time includes that of the fixtures which it is first to use.

    The times of all files are appended to `times_file`, if there is one.
    """

    def __init__(self, times_file: Path | None) -> None:
        self._times_file = times_file
        self._seconds_by_file: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds_by_file[report.nodeid.partition("::")[0]] += report.duration

    def pytest_sessionfinish(self) -> None:
        if self._times_file is None:
            return
        with self._times_file.open("a") as output:
            for file, seconds in self._seconds_by_file.items():
                output.write(f"{seconds:7.1f} s  {file}\n")

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        seconds_by_file = self._seconds_by_file
        if len(seconds_by_file) < 2:
            return
        terminalreporter.section(f"slowest files, of {seconds_by_file.total():.0f} s in all")
        for file, seconds in seconds_by_file.most_common(_SHOWN):
            terminalreporter.line(f"{seconds:7.1f} s  {file}")
