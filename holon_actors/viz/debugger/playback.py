"""`Playback`: looks at a recorded run as a debugger looks at a running one. Nothing runs.

A `Recording` lists the runs of a flow's *nodes* (its functions and compositions), in the order in
which they were entered.
"""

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
        self._position = 0
        self._by_number = {run.number: run for run in recording.runs}

    @property
    def current(self) -> RecordedRun | None:
        """The run at this position. None at the end."""
        runs = self.recording.runs
        return runs[self._position] if self._position < len(runs) else None

    @property
    def stack(self) -> tuple[RecordedRun, ...]:
        """The enclosing runs and the current run, outermost first."""
        return tuple(reversed(self._with_enclosing(self.current)))

    def step_into(self) -> RecordedRun | None:
        """Go to the next node that was entered."""
        self._position = min(self._position + 1, len(self.recording.runs))
        return self.current

    def step(self) -> RecordedRun | None:
        """Go to the next node that is not within the current one, unless that is the outermost."""
        run = self.current
        if run is None or run.parent is None:
            return self.step_into()
        return self._leave(run)

    def step_out(self) -> RecordedRun | None:
        """Go to the first node after the enclosing composition."""
        enclosing = self._with_enclosing(self.current)[1:]
        innermost = enclosing[0] if enclosing else self.current
        return self._leave(innermost)

    def back(self) -> RecordedRun | None:
        """Go to the previous node that was entered."""
        self._position = max(self._position - 1, 0)
        return self.current

    def run_to(self, node: str | None = None) -> RecordedRun | None:
        """Go to the next run of a node, given by name or id; without one, go to the end."""
        run = self.step_into()
        while run is not None and node not in (run.node, run.path):
            run = self.step_into()
        return run

    def _leave(self, outer: RecordedRun | None) -> RecordedRun | None:
        """Go to the next run that is not within `outer`."""
        run = self.step_into()
        while run is not None and outer in self._with_enclosing(run):
            run = self.step_into()
        return run

    def _with_enclosing(self, run: RecordedRun | None) -> list[RecordedRun]:
        """Return a run and those around it, innermost first."""
        runs = []
        while run is not None:
            runs.append(run)
            run = None if run.parent is None else self._by_number.get(run.parent)
        return runs
