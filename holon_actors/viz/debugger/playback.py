"""`Playback`: looks at a recorded run as a debugger looks at a running one. Nothing runs."""

from __future__ import annotations

from holon_actors.viz.debugger.errors import DebuggerError
from holon_actors.viz.debugger.recording import RecordedRun, Recording


class Playback:
    """A position in a recording, from the first node that was entered to the last.

    `step`, `step_into`, `step_out` and `run_to` move as those of `Debugger` do, and `back` moves to
    the previous node. They return the run that they arrive at, or None at the end.
    """

    def __init__(self, recording: Recording) -> None:
        if not recording.runs:
            raise DebuggerError("the recording has no nodes")
        self.recording = recording
        self._at = 0
        self._by_number = {run.number: run for run in recording.runs}

    @property
    def current(self) -> RecordedRun | None:
        """The run at this position. None at the end."""
        runs = self.recording.runs
        return runs[self._at] if self._at < len(runs) else None

    @property
    def stack(self) -> tuple[RecordedRun, ...]:
        """The enclosing runs and the current run, outermost first."""
        return tuple(reversed(self._line(self.current)))

    def step_into(self) -> RecordedRun | None:
        """Go to the next node that was entered."""
        self._at = min(self._at + 1, len(self.recording.runs))
        return self.current

    def step(self) -> RecordedRun | None:
        """Go to the next node that is not within the current one, unless that is the outermost."""
        run = self.current
        return self.step_into() if run is None or run.parent is None else self._leave(run)

    def step_out(self) -> RecordedRun | None:
        """Go to the first node after the enclosing composition."""
        line = self._line(self.current)
        return self._leave(line[1] if len(line) > 1 else self.current)

    def back(self) -> RecordedRun | None:
        """Go to the previous node that was entered."""
        self._at = max(self._at - 1, 0)
        return self.current

    def run_to(self, node: str | None = None) -> RecordedRun | None:
        """Go to the next run of a node, given by name or id; without one, go to the end."""
        while (run := self.step_into()) is not None and node not in (run.node, run.path):
            pass
        return run

    def _leave(self, left: RecordedRun | None) -> RecordedRun | None:
        while (run := self.step_into()) is not None and left in self._line(run):
            pass
        return run

    def _line(self, run: RecordedRun | None) -> list[RecordedRun]:
        """Return a run and those around it, innermost first."""
        line = []
        while run is not None:
            line.append(run)
            run = None if run.parent is None else self._by_number.get(run.parent)
        return line
