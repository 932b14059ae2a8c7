"""`SimulationFailure`, the error of `explore`: a failing run, its simplest form, and how to repeat
it.

A run's *trace* has its events, and its *tape* its random choices, the *draws*. To *shrink* a run is
to find one that fails in the same way with fewer faults and with more draws of 0, the simplest
choice.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from holon_actors.errors import HolonError
from holon_actors.testing._choices.tape import Tape
from holon_actors.testing.trace import Trace
from holon_actors.util.wire_names import wire_named

# The events that the message of a failure lists as text.
_SHOWN = 40
# The events in its diagram.
_DRAWN = 25
# The nonzero choices of a shrunk run are listed only if there are at most this many.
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
        runs = {"found": _original_run(self)}
        if self.shrunk is not None:
            runs["shrunk"] = self.shrunk
        written = []
        for name, run in runs.items():
            for suffix, text in _files_of(run).items():
                path = target / f"seed-{self.seed}.{name}.{suffix}"
                path.write_text(text + "\n", encoding="utf-8")
                written.append(path)
        return written


def _original_run(failure: SimulationFailure) -> Run:
    return Run(failure.error, failure.trace, failure.tape, failure.faults)


def _files_of(run: Run) -> dict[str, str]:
    """Return the contents of a run's files, by the suffix of their names."""
    return {
        "trace.txt": str(run.trace),
        "mermaid": run.trace.mermaid(len(run.trace)),
        "tape.json": run.tape.to_json(),
    }


def _text(failure: SimulationFailure) -> str:
    error = failure.error
    simplest = failure.shrunk or _original_run(failure)
    parts = [
        f"seed {failure.seed} fails, {_ordinal(failure.runs)}: {_describe_error(error)}",
        f"run it again: {failure.again or failure.replay}",
    ]
    if simplest.faults is not None:
        title = "required faults" if failure.shrunk else "faults"
        parts.append(f"{title}: {simplest.faults!r}")
    if failure.shrunk is not None:
        parts.append(_shrunk_text(failure, failure.shrunk))
    trace = simplest.trace.of_program()
    parts.append(_tail(trace))
    parts.append("the same as a Mermaid sequence diagram:\n" + trace.mermaid(_DRAWN))
    return "\n".join(parts)


def _ordinal(runs: int) -> str:
    return "on the first run" if runs == 1 else f"after {runs - 1} passing runs"


def _describe_error(error: BaseException) -> str:
    text = str(error)
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


def _shrunk_text(failure: SimulationFailure, shrunk: Run) -> str:
    events = f"{len(shrunk.trace)} events instead of {len(failure.trace)}"
    nonzero = f"{_nonzero(shrunk.tape)} nonzero choices instead of {_nonzero(failure.tape)}"
    lines = [f"shrunk to: {events}, {nonzero}"]
    choices = [
        f"{name} {label!r} -> {value} of {bound}"
        for name, label, bound, value in _nonzero_draws(shrunk.tape)
        if label != "run"
    ]
    if 0 < len(choices) <= _CHOICES_SHOWN:
        lines.append(f"with the choices: {'; '.join(choices)}")
    if str(shrunk.error) != str(failure.error):
        lines.append(f"error of the shrunk run: {_describe_error(shrunk.error)}")
    return "\n".join(lines)


def _nonzero(tape: Tape) -> int:
    return sum(1 for _ in _nonzero_draws(tape))


def _nonzero_draws(tape: Tape) -> Iterator[tuple[str, str, int, int]]:
    """Yield the stream, label, bound and value of each draw that is not the simplest choice."""
    for name, draws in tape.streams.items():
        for label, bound, value in draws:
            if value and label != "seed":
                yield name, label, bound, value


def _tail(trace: Trace) -> str:
    last_events = trace[-_SHOWN:]
    title = "what happened:"
    if len(last_events) < len(trace):
        title = f"what happened (the last {len(last_events)} of {len(trace)} events):"
    return "\n".join([title, *map(str, last_events)])
