"""NamedStreams for a run in steps. Each step has its own seed, or no random choices."""

from __future__ import annotations

from holon_actors.testing._choices import tape

_OF_FAULTS = ("plan", "clock", "net", "disk")


class SteppedStream:
    """A stream of zeros after `turn(0)`, and of the draws of a seed after `turn(seed)`."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._seeded: tape.SeededStream | None = None
        self.draws: list[tape.Draw] = []

    def turn(self, number: int) -> None:
        self._seeded = tape.SeededStream(number, self._name) if number else None

    def draw(self, label: str, bound: int) -> int:
        value = 0 if self._seeded is None else self._seeded.draw(label, bound)
        self.draws.append(tape.Draw(label, bound, value))
        return value


class SteppedChoices(tape.NamedStreams):
    """All streams of a run. `turn(number)` sets the seed of the next step; 0 makes all draws 0.

    With `fault_seed`, that seed decides the faults of all steps, as draws of 0 would give a swarm
    no faults, and leave no time between those of a plan.
    """

    def __init__(self, fault_seed: int | None = None) -> None:
        self._stepped = {name: SteppedStream(name) for name in tape.STREAMS}
        self._streams: dict[str, tape.RecordedStream] = {**self._stepped}
        if fault_seed is not None:
            self._streams |= {name: tape.SeededStream(fault_seed, name) for name in _OF_FAULTS}

    def turn(self, number: int) -> None:
        for stream in self._stepped.values():
            stream.turn(number)
