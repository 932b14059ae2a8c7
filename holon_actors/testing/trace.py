"""The events of a simulated run: messages, failures and faults with their virtual times.

A trace can be printed as text or as a Mermaid sequence diagram. While the program runs,
`_kernel.recording` records each event as a *note*, a plain tuple. A note becomes an `Event` when it
is read.
"""

import hashlib
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, overload

from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.testing._kernel.recording import Note
from holon_actors.testing._text.describe import describe, describe_ref
from holon_actors.util.wire_names import wire_named

_SHOWN = 60
_MESSAGES = ("sent", "asked", "arrived", "handled", "answered", "turn")
# Events of these kinds happen to their `whom`, and all others to their `who`.
_ABOUT_WHOM = ("sent", "asked", "arrived", "spawned", "dropped")
_ARROWS = {
    "sent": "->>",
    "arrived": "->>",
    "asked": "->>",
    "answered": "-->>",
    "dropped": "-x",
    "job": "->>",
    "step": "->>",
    "turn": "->>",
    "error": "-x",
}
# The names of the actors that engines have for their own work.
_ENGINE_ACTOR = re.compile(
    r"""
    (durable|engine)supervisor~\d+[/@]  # in an actor system of the application
    | (durable|engine)(/[^@]*)?@(durable|engine)\b  # in the engine's own system
    | (keyed:|/keyed/)entity-[0-9a-f]+/  # a key of an entity with an unusual name
    """,
    re.VERBOSE,
)
_NAME_OF_TURN = re.compile(r"entity (\S+) ")


@wire_named("holon_actors.testing.trace.Event")
@dataclass(frozen=True, slots=True)
class Event:
    """An event of a simulated run. Its strings are the same in every process.

    Attributes:
        time: Virtual seconds since the start of the run.
        kind: For messages "sent", "asked", "arrived" (from another node), "handled", "answered" and
            "dropped" (a dead letter); for actors "spawned", "failed", "restarted" and "ended"; for
            nodes "started", "crashed", "paused", "busy" and "resumed"; for durable jobs and
            stored actors "job", "step", "turn" and "error"; and others for faults.
        node: The name of the actor system concerned.
        who: The sender or the subject of the event. May be empty.
        whom: The receiver or the object of the event. May be empty.
        what: The message, the error or the reason. May be empty.
    """

    time: float
    kind: str
    node: str
    who: str
    whom: str
    what: str

    def __str__(self) -> str:
        parts = [f"{self.time:12.6f}", f"{self.kind:<9}", self.who]
        if self.whom:
            parts.append(f"-> {self.whom}")
        if self.what:
            parts.append(f": {self.what}")
        return "  ".join(parts)


class Trace(Sequence[Event]):
    """The events of a run, oldest first. Only the newest events of a long run are kept.

    Events are formatted when you read them. A message that the program changes after sending is
    therefore shown with its later content.
    """

    def __init__(self, notes: Sequence[Note | Event]) -> None:
        self._notes = tuple(notes)

    def __len__(self) -> int:
        return len(self._notes)

    @overload
    def __getitem__(self, place: int) -> Event: ...
    @overload
    def __getitem__(self, place: slice) -> Trace: ...
    def __getitem__(self, place: int | slice) -> Event | Trace:
        if isinstance(place, slice):
            return Trace(self._notes[place])
        return _event(self._notes[place])

    def __iter__(self) -> Iterator[Event]:
        return map(_event, self._notes)

    def __str__(self) -> str:
        return "\n".join(map(str, self))

    def __reduce__(self) -> tuple[Any, ...]:
        return Trace, (tuple(self),)

    def __repr__(self) -> str:
        return f"<Trace of {len(self)} events>"

    def of_program(self) -> Trace:
        """Return the trace without internal messages of the actor systems and engines, and
        without single losses on the network. A key that an engine hosts has only its turns.
        """
        events = list(self)
        turns = (_NAME_OF_TURN.match(event.whom) for event in events if event.kind == "turn")
        names = {turn[1] for turn in turns if turn}
        # The actor of a key and the reference to that key are written differently.
        key_prefixes = tuple(f"{root}{name}/" for name in names for root in ("keyed:", "/keyed/"))
        noted_events = zip(self._notes, events, strict=True)
        return Trace([note for note, event in noted_events if not _is_inner(event, key_prefixes)])

    def fingerprint(self) -> str:
        """Return a hash of the events, 64 hexadecimal digits."""
        digest = hashlib.sha256()
        for event in self:
            digest.update(f"{event}\n".encode())
        return digest.hexdigest()

    def mermaid(self, last: int = _SHOWN) -> str:
        """Return the last events as a Mermaid sequence diagram, at most `last` of them."""
        events = list(self[-last:]) if last else []
        ids: dict[str, str] = {}  # of the participants, by name
        for event in events:
            for name in (event.who, event.whom):
                if name and event.kind != "handled":
                    ids.setdefault(name, f"p{len(ids)}")
        lines = ["sequenceDiagram"]
        lines += [f"    participant {alias} as {_plain(name)}" for name, alias in ids.items()]
        for event in events:
            lines += [f"    {line}" for line in _drawn(event, ids)]
        return "\n".join(lines)


def _is_inner(event: Event, key_prefixes: tuple[str, ...]) -> bool:
    if event.kind == "lost" or "/system/" in event.who or "/system/" in event.whom:
        return True
    actor = event.whom if event.kind in _ABOUT_WHOM else event.who
    is_of_engine = actor.startswith(key_prefixes) or _ENGINE_ACTOR.match(actor) is not None
    return event.kind != "failed" and is_of_engine


def _drawn(event: Event, ids: dict[str, str]) -> Iterator[str]:
    """Yield the Mermaid line for an event, if it has one. `ids` are the participants' aliases."""
    if event.kind == "handled":
        return  # the arrow of the message has been drawn
    who = ids.get(event.who)
    whom = ids.get(event.whom)
    text = _plain(event.what) or event.kind
    arrow = _ARROWS.get(event.kind)
    if arrow is not None and who and whom:
        yield f"{who}{arrow}{whom}: {text}"
    else:
        about = who or whom or next(iter(ids.values()), None)
        note = event.kind if not event.what else f"{event.kind} {text}"
        if about is not None:
            yield f"Note over {about}: {note}"


def _plain(text: str) -> str:
    """Return the text without characters that have a meaning in Mermaid."""
    return " ".join(text.splitlines()).replace(";", ",").replace("#", "no.")


def _event(note: Note | Event) -> Event:
    """Format a note: the tuple of live objects that the run has recorded."""
    if isinstance(note, Event):
        return note
    now_ns, kind, who, whom, detail = note
    if kind in ("sent", "asked") and isinstance(who, ActorRef) and not isinstance(who, Cell):
        kind = "arrived"  # sent by another node, where the trace has no event for the sending
    about = whom if kind in _ABOUT_WHOM else who
    # An event that is drawn as an arrow needs a name at both ends, even for a missing sender.
    is_arrow = kind in _ARROWS
    who_text = describe_ref(who) if who is not None or is_arrow else ""
    whom_text = describe_ref(whom) if whom is not None or is_arrow else ""
    return Event(now_ns / 1e9, kind, _node(about), who_text, whom_text, _detail_text(kind, detail))


def _node(about: Any) -> str:
    if about is None or isinstance(about, str):
        return about or ""
    return str(about.address.system)


def _detail_text(kind: str, detail: Any) -> str:
    if kind == "dropped":
        reason, message = detail
        return f"{describe(message)} ({reason})"
    if kind in _MESSAGES:
        return describe(detail)
    if detail is None:
        return ""
    return detail if isinstance(detail, str) else describe(detail)
