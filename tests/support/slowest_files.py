"""Prints the files whose tests have taken longest, so that a slow run shows its cause."""

from __future__ import annotations

from collections import Counter

import pytest

_SHOWN = 15


class SlowestFiles:
    """A plugin of pytest. A test's time includes that of the fixtures which it is first to use."""

    def __init__(self) -> None:
        self._seconds_by_file: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds_by_file[report.nodeid.partition("::")[0]] += report.duration

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        seconds_by_file = self._seconds_by_file
        if len(seconds_by_file) < 2:
            return
        terminalreporter.section(f"slowest files, of {seconds_by_file.total():.0f} s in all")
        for file, seconds in seconds_by_file.most_common(_SHOWN):
            terminalreporter.line(f"{seconds:7.1f} s  {file}")
