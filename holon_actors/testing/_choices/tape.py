"""Records the random choices of a run on a tape, and replays them.

A draw is an integer below a bound, with a label for the decision. Each purpose has its own
stream of draws with a separate seed, so an additional draw in one stream does not change the
others. A tape holds all draws of a run. Replay is strict: it fails at the first draw that does not
fit. A seed gives the same draws on every version of Python and in every process.
"""

import hashlib
import json
import random
from collections.abc import Mapping
from typing import Any, NamedTuple, Protocol

from holon_actors.testing.errors import TapeMalformed, TapeMismatch

# What each stream decides:
# - "sched": the order of callbacks;
# - "net": the network;
# - "disk": the disks and the store;
# - "clock": the faults of nodes, such as crashes and skewed clocks;
# - "work": the scenario's own draws;
# - "plan": the plan of faults that `FaultPlan.swarm` draws.
STREAMS = ("sched", "net", "disk", "clock", "work", "plan")
_VERSION = 1


class Draw(NamedTuple):
    """A recorded choice: `value` is at least 0 and below `bound`."""

    label: str
    bound: int
    value: int


_new = tuple.__new__


class Stream(Protocol):
    """A source of draws for one purpose."""

    def draw(self, label: str, bound: int) -> int:
        """Return a number that is at least 0 and below `bound`. `bound` is at least 1."""
        ...


class RecordedStream(Stream, Protocol):
    """A stream that keeps its `draws`."""

    @property
    def draws(self) -> list[Draw]: ...


class SeededStream:
    """Draws made from a seed and the name of the stream. `draws` are the draws so far."""

    def __init__(self, seed: int, name: str) -> None:
        digest = hashlib.sha256(f"{name}/{seed}".encode()).digest()
        # Python promises that getrandbits stays the same for a seed; randrange has changed before.
        self._bits = random.Random(int.from_bytes(digest, "big")).getrandbits  # noqa: S311
        self.draws: list[Draw] = []

    def draw(self, label: str, bound: int) -> int:
        """Return a new number. Raises ValueError for a bound below 1."""
        if bound < 1:
            raise ValueError(f"{label}: the bound of a draw must be at least 1, got {bound}")
        width = (bound - 1).bit_length()
        value = self._bits(width)
        while value >= bound:
            value = self._bits(width)
        # Equals Draw(label, bound, value) in a third of the time. Most steps of a run draw.
        self.draws.append(_new(Draw, (label, bound, value)))
        return value


class ReplayedStream:
    """Draws read from a tape. `draws` are the draws so far."""

    def __init__(self, name: str, recorded: tuple[Draw, ...]) -> None:
        self._name = name
        self._recorded = recorded
        self._position = 0

    @property
    def draws(self) -> list[Draw]:
        return list(self._recorded[: self._position])

    def draw(self, label: str, bound: int) -> int:
        """Return the recorded number. Raises `TapeMismatch` if the recorded draw has another label
        or bound.
        """
        expected = self._next()
        if expected is None or expected.label != label or expected.bound != bound:
            raise self._mismatch(_text(label, bound))
        self._position += 1
        return expected.value

    def finish(self) -> None:
        """Check that the whole stream was used. Raises `TapeMismatch` if the tape has more
        draws.
        """
        if self._next() is not None:
            raise self._mismatch(None)

    def _next(self) -> Draw | None:
        if self._position < len(self._recorded):
            return self._recorded[self._position]
        return None

    def _mismatch(self, requested: str | None) -> TapeMismatch:
        expected = self._next()
        recorded = None if expected is None else _text(expected.label, expected.bound)
        return TapeMismatch(self._name, self._position, recorded, requested)


def _text(label: str, bound: int) -> str:
    return f"{label!r} below {bound}"


class Tape:
    """The recorded random choices of a run, which `Simulation.replay` repeats. Each source of
    choices is a named stream. Streams without draws are left out.
    """

    def __init__(self, streams: dict[str, tuple[Draw, ...]]) -> None:
        self.streams = streams

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Tape) and self.streams == other.streams

    __hash__ = None  # type: ignore[assignment]

    def without(self, stream: str) -> Tape:
        """Return the tape without the given stream."""
        return Tape({name: draws for name, draws in self.streams.items() if name != stream})

    def to_json(self) -> str:
        """Return the tape as JSON, for `from_json`."""
        return json.dumps({"version": _VERSION, "streams": self.streams}, separators=(",", ":"))

    @classmethod
    def from_json(cls, text: str) -> Tape:
        """Return the tape that `to_json` has written. Raises `TapeMalformed`."""
        try:
            data = json.loads(text)
        except ValueError as error:
            raise TapeMalformed(f"not JSON: {error}") from error
        if not isinstance(data, dict) or data.get("version") != _VERSION:
            raise TapeMalformed(f"not an object of version {_VERSION}")
        streams = data.get("streams")
        if not isinstance(streams, dict) or set(streams) - set(STREAMS):
            raise TapeMalformed(f"stream names must be among {', '.join(STREAMS)}")
        return cls({name: _draws(name, triples) for name, triples in streams.items()})


def _draws(name: str, triples: Any) -> tuple[Draw, ...]:
    if not isinstance(triples, list):
        raise TapeMalformed(f"stream {name!r} is not a list")
    return tuple(_parse_draw(name, place, triple) for place, triple in enumerate(triples))


def _parse_draw(name: str, place: int, triple: Any) -> Draw:
    match triple:
        case [str(label), int(bound), int(value)] if 0 <= value < bound:
            return Draw(label, bound, value)
    raise TapeMalformed(f"draw {place} of stream {name!r} is {triple!r}")


class Choices:
    """Base class of the choices of a run, which has a stream for each name in `STREAMS`."""

    _streams: Mapping[str, RecordedStream]

    def stream(self, name: str) -> RecordedStream:
        """Return a stream. `name` is in `STREAMS`."""
        return self._streams[name]

    def tape(self) -> Tape:
        """Return the draws so far."""
        return Tape({name: tuple(s.draws) for name, s in self._streams.items() if s.draws})


class SeededChoices(Choices):
    """All streams of a seed."""

    def __init__(self, seed: int) -> None:
        self._streams = {name: SeededStream(seed, name) for name in STREAMS}


class ReplayedChoices(Choices):
    """All streams of a tape."""

    _streams: Mapping[str, ReplayedStream]

    def __init__(self, tape: Tape) -> None:
        self._streams = {n: ReplayedStream(n, tape.streams.get(n, ())) for n in STREAMS}

    def finish(self) -> None:
        """Check that the whole tape was used. Raises `TapeMismatch` if the tape has more draws."""
        for stream in self._streams.values():
            stream.finish()
