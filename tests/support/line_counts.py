"""Measures a cost in lines of Python, so that a busy machine changes nothing."""

import sys


class LineCount:
    """Counts the lines that this thread runs during a `with` block, in some packages."""

    def __init__(self, *packages: str) -> None:
        self.lines = 0
        self._packages = packages

    def __enter__(self):
        self._previous = sys.gettrace()
        sys.settrace(self._on_call)
        return self

    def __exit__(self, *_):
        sys.settrace(self._previous)

    def _on_call(self, frame, *_):
        is_counted = frame.f_globals.get("__name__", "").startswith(self._packages)
        return self._on_line if is_counted else None

    def _on_line(self, *_):
        self.lines += 1
        return self._on_line
