"""`SimulationFailure`, the error of `explore`: a failing run, its simplest form, and how to repeat
it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from holon_actors.errors import HolonError
from holon_actors.testing._choices.tape import Tape
from holon_actors.testing.trace import Trace
from holon_actors.util.wire_names import wire_named

_SHOWN = 40
_DRAWN = 25
_CHOICES_SHOWN = 12


@wire_named("holon_actors.testing.failure.Run")
@dataclass(frozen=True, slots=True)
class Run:
    """A failing run, with its error, trace, tape and fault plan (or None)."""

    error: BaseException
    trace: Trace
    tape: Tape
    faults: Any = None


@wire_named("holon_actors.testing.failure.SimulationFailure")
class SimulationFailure(HolonError, AssertionError):
    """A scenario fails under this seed: repeat the run with the line in `replay`, and look at the
    trace.

    The error of the run is also the cause of this error.

    Attributes:
        seed: The seed of the run.
        error: The error that the run raised.
        trace: The events of the run.
        faults: The fault plan of the run, or None.
        tape: The choices of the run. `Simulation.replay` repeats them, with the same `faults` and
            options.
        replay: A line of Python that repeats the run.
        again: A command that repeats the run, or None.
        runs: The number of runs until this failure.
        shrunk: The simplest `Run` that was found to fail in the same way, or None.
    """

    def __init__(
        self,
        seed: int,
        run: Run,
        replay: str,
        shrunk: Run | None,
        runs: int,
        again: str | None = None,
    ) -> None:
        self.seed = seed
        self.error = run.error
        self.trace = run.trace
        self.tape = run.tape
        self.faults = run.faults
        self.replay = replay
        self.shrunk = shrunk
        self.runs = runs
        self.again = again
        super().__init__(_text(self))
        self.__cause__ = run.error

    def write(self, folder: str | Path) -> list[Path]:
        """Write traces, Mermaid diagrams and tapes in full into a directory, which is created if
        needed. Returns the paths of the files.
        """
        target = Path(folder)
        target.mkdir(parents=True, exist_ok=True)
        found = Run(self.error, self.trace, self.tape, self.faults)
        written = []
        for name, run in (("found", found), ("shrunk", self.shrunk)):
            if run is not None:
                for suffix, text in (
                    ("trace.txt", str(run.trace)),
                    ("mermaid", run.trace.mermaid(len(run.trace))),
                    ("tape.json", run.tape.to_json()),
                ):
                    path = target / f"seed-{self.seed}.{name}.{suffix}"
                    path.write_text(text + "\n", encoding="utf-8")
                    written.append(path)
        return written


def _text(failure: SimulationFailure) -> str:
    error = failure.error
    shown = failure.shrunk or Run(error, failure.trace, failure.tape, failure.faults)
    parts = [
        f"seed {failure.seed} fails, {_ordinal(failure.runs)}: {_named(error)}",
        f"run it again: {failure.again or failure.replay}",
    ]
    if shown.faults is not None:
        parts.append(f"{'required ' if failure.shrunk else ''}faults: {shown.faults!r}")
    if failure.shrunk is not None:
        parts.append(_shrunk_text(failure, failure.shrunk))
    trace = shown.trace.of_program()
    parts.append(_tail(trace))
    parts.append("the same as a Mermaid sequence diagram:\n" + trace.mermaid(_DRAWN))
    return "\n".join(parts)


def _ordinal(runs: int) -> str:
    return "on the first run" if runs == 1 else f"after {runs - 1} passing runs"


def _named(error: BaseException) -> str:
    text = str(error)
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


def _shrunk_text(failure: SimulationFailure, shrunk: Run) -> str:
    events = f"{len(shrunk.trace)} events instead of {len(failure.trace)}"
    nonzero = f"{_nonzero(shrunk.tape)} nonzero choices instead of {_nonzero(failure.tape)}"
    lines = [f"shrunk to: {events}, {nonzero}"]
    choices = [
        f"{name} {label!r} -> {value} of {bound}"
        for name, draws in shrunk.tape.streams.items()
        for label, bound, value in draws
        if value and label not in ("seed", "run")
    ]
    if 0 < len(choices) <= _CHOICES_SHOWN:
        lines.append(f"with the choices: {'; '.join(choices)}")
    if str(shrunk.error) != str(failure.error):
        lines.append(f"error of the shrunk run: {_named(shrunk.error)}")
    return "\n".join(lines)


def _nonzero(tape: Tape) -> int:
    return sum(
        bool(value)
        for draws in tape.streams.values()
        for label, _, value in draws
        if label != "seed"
    )


def _tail(trace: Trace) -> str:
    shown: Sequence[object] = trace[-_SHOWN:]
    left_out = len(trace) - len(shown)
    head = (
        f"what happened (the last {len(shown)} of {len(trace)} events):"
        if left_out
        else "what happened:"
    )
    return "\n".join([head, *map(str, shown)])
