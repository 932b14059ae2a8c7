"""What has happened in a test, for its assertions and for the report of its failure.

Each entry is in a *lane*: the job or the entity to which it belongs, or "test".
"""

import re
import reprlib
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Literal, NamedTuple

from holon_actors.durable.testing.clock import VirtualClock
from holon_actors.flows.clock import whole_milliseconds
from holon_actors.util.wire_names import wire_named

Kind = Literal["job", "step", "wait", "turn", "error", "fault"]

# The middle of a timeline with more entries is left out.
_LINES_MAX = 100
# The characters of one entry.
_TEXT_MAX = 200
_LANE_MAX = 40
_RANDOM_ID = re.compile(r"^([0-9a-f]{8})[0-9a-f]{24}\b")

_short = reprlib.Repr()
_short.maxstring = _short.maxother = 60


@wire_named("holon.testing.Call")
@dataclass(frozen=True, slots=True)
class Call:
    """A job that was submitted, or an attempt of a step.

    The `input` of a job is as it was submitted. That of a step is its argument, or a dict by
    parameter if it has several.
    """

    name: str
    input: Any
    job_id: str
    time: datetime


class Entry(NamedTuple):
    """One line of a timeline. Its texts have only printable characters."""

    after: str  # since the start, such as "+3d 2h"
    lane: str  # the id of a job, the name of an entity, or "test"
    kind: Kind
    text: str


class Timeline:
    """The jobs, steps, waits, turns, errors and faults of a test, oldest first."""

    def __init__(self, clock: VirtualClock) -> None:
        self.submitted: list[Call] = []
        self.steps: list[Call] = []
        self._clock = clock
        self._start = self.now()
        self._happened: list[tuple[datetime, str, Kind, str]] = []

    def now(self) -> datetime:
        """Return the time of the test's clock."""
        return whole_milliseconds(self._clock.now())

    def add(self, lane: str, kind: Kind, text: str) -> None:
        """Note what happens now."""
        self._happened.append((self.now(), lane, kind, text))

    def entries(self) -> list[Entry]:
        """Return the entries. A long timeline keeps its start, its end and its faults."""
        happened = [*self._happened]
        half = _LINES_MAX // 2
        entries = []
        left_out = 0
        for index, (time, lane, kind, text) in enumerate(happened):
            if half <= index < len(happened) - half and kind != "fault":
                left_out += 1
                continue
            if left_out:
                entries.append(Entry("", "test", "job", f"... {left_out} more entries"))
                left_out = 0
            after = f"+{duration_text(time - self._start)}"
            entries.append(Entry(after, short_name(lane), kind, _printable(text)))
        return entries

    def text(self) -> str:
        """Return the entries as lines."""
        entries = self.entries()
        after_width = max((len(entry.after) for entry in entries), default=0)
        lane_width = max((len(entry.lane) for entry in entries), default=0)
        lines = [
            f"  {entry.after:<{after_width}}  {entry.lane:<{lane_width}}  {entry.text}"
            for entry in entries
        ]
        title = f"Timeline of the test engine, from {self._start:%F %T} UTC:"
        return "\n".join([title, *(lines or ["  no job was submitted"])])


def shown(value: Any) -> str:
    """Return a short text for a value of the application."""
    return _short.repr(value)


def duration_text(duration: timedelta) -> str:
    """Return a duration such as "3d 2h" or "1.5s"."""
    minutes, seconds = divmod(duration.seconds, 60)
    hours, minutes = divmod(minutes, 60)
    amounts = (duration.days, hours, minutes, seconds + duration.microseconds / 1e6)
    units = zip(amounts, ("d", "h", "min", "s"), strict=True)
    return " ".join(f"{amount:g}{unit}" for amount, unit in units if amount) or "0s"


def short_name(name: str) -> str:
    """Shorten a name in its middle, as the id of a child has its own part at the end."""
    name = _RANDOM_ID.sub(r"\1", name)
    half = _LANE_MAX // 2
    if len(name) > _LANE_MAX:
        name = f"{name[: half - 3]}...{name[-half:]}"
    return _printable(name)


def _printable(text: str) -> str:
    text = text if len(text) <= _TEXT_MAX else f"{text[:_TEXT_MAX]}..."
    return "".join(
        character if character.isprintable() else ascii(character)[1:-1] for character in text
    )
