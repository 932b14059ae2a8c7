"""Further sources of draws, besides those in `tape.py`: a seed, and the exact replay of a run.

- `SteppedChoices`, for state machines of Hypothesis: each step of the run has its own seed.
- `ScheduledChoices`, for exhaustive exploration: the order of callbacks is given.
- `LenientChoices`, for shrinking: a tape that need not match the run.

A *draw* is one random choice of a run: an integer below a bound. Each purpose, such as the network,
has its own *stream* of draws, and a *tape* records all streams of a run. A *swarm* draws a plan of
faults at random.
"""

from collections.abc import Sequence

from holon_actors.testing._choices import tape
from holon_actors.testing._choices.tape import STREAMS, Choices, Draw, SeededStream, Tape

# The streams that decide faults.
_OF_FAULTS = ("plan", "clock", "net", "disk")


class SteppedStream:
    """A stream of zeros after `reseed(0)`, and of the draws of a seed after `reseed(seed)`."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._seeded: tape.SeededStream | None = None
        self.draws: list[tape.Draw] = []

    def reseed(self, number: int) -> None:
        self._seeded = tape.SeededStream(number, self._name) if number else None

    def draw(self, label: str, bound: int) -> int:
        value = 0 if self._seeded is None else self._seeded.draw(label, bound)
        self.draws.append(tape.Draw(label, bound, value))
        return value


class SteppedChoices(tape.Choices):
    """All streams of a run. `reseed(number)` sets the seed of the next step; 0 makes all draws 0.

    With `fault_seed`, that seed decides the faults of all steps. If those draws were 0 too, a swarm
    would have no faults, and the faults of a plan would have no time between them.
    """

    def __init__(self, fault_seed: int | None = None) -> None:
        self._stepped = {name: SteppedStream(name) for name in tape.STREAMS}
        self._streams: dict[str, tape.RecordedStream] = {**self._stepped}
        if fault_seed is not None:
            self._streams |= {name: tape.SeededStream(fault_seed, name) for name in _OF_FAULTS}

    def reseed(self, number: int) -> None:
        for stream in self._stepped.values():
            stream.reseed(number)


class PrefixStream:
    """A stream of given values, followed by zeros. A value that is too large is replaced by 0."""

    def __init__(self, values: Sequence[int]) -> None:
        self._values = values
        self.draws: list[Draw] = []

    def draw(self, label: str, bound: int) -> int:
        place = len(self.draws)
        value = self._values[place] if place < len(self._values) else 0
        if value >= bound:
            value = 0
        self.draws.append(Draw(label, bound, value))
        return value


class LenientStream:
    """A recorded stream. Where the label or the bound does not match the recorded draw, 0 is
    drawn.
    """

    def __init__(self, recorded: Sequence[Draw]) -> None:
        self._recorded = recorded
        self.draws: list[Draw] = []

    def draw(self, label: str, bound: int) -> int:
        place = len(self.draws)
        value = 0
        if place < len(self._recorded):
            recorded_label, _, recorded = self._recorded[place]
            if recorded_label == label and recorded < bound:
                value = recorded
        self.draws.append(Draw(label, bound, value))
        return value


class ScheduledChoices(Choices):
    """The choices of a seed, except for the order of callbacks, which is given by `schedule`."""

    def __init__(self, seed: int, schedule: Sequence[int]) -> None:
        # The streams have the same order as in all other tapes, because the text of a tape goes
        # into the hash by which runs are compared (their fingerprint).
        self._streams = {
            name: PrefixStream(schedule) if name == "sched" else SeededStream(seed, name)
            for name in STREAMS
        }


class LenientChoices(Choices):
    """The choices of a tape that may not match, as the tape or the program was changed."""

    def __init__(self, tape: Tape) -> None:
        self._streams = {n: LenientStream(tape.streams.get(n, ())) for n in STREAMS}
