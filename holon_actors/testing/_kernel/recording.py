"""Records the events of a run while it happens.

A note is a plain tuple of the objects at hand. Its text is made when the trace is read, as most
traces never are.
"""

from collections import deque
from typing import Any, TypeAlias

# (virtual nanoseconds, kind, who, whom, what). `who` and `whom` are references, texts or None.
Note: TypeAlias = tuple[int, str, Any, Any, Any]

# Each note takes about 100 bytes, without its message.
EVENTS_KEPT = 200_000


class RunRecorder:
    """The notes of a run. Only the newest `EVENTS_KEPT` notes are kept."""

    __slots__ = ("append", "current", "notes", "now_ns")

    def __init__(self) -> None:
        self.notes: deque[Note] = deque(maxlen=EVENTS_KEPT)
        self.append = self.notes.append
        self.now_ns = 0  # set by the event loop
        self.current: Any = None  # the actor whose handler is running

    def advance(self, now_ns: int) -> None:
        """Set the virtual time of the next notes."""
        self.now_ns = now_ns

    def note(self, kind: str, who: Any = None, whom: Any = None, what: Any = None) -> None:
        """Add a note at the current time."""
        self.append((self.now_ns, kind, who, whom, what))

    def close(self) -> None:
        """Ignore all further notes, as later events are not caused by the program."""
        self.append = _nothing

    def take(self) -> tuple[Note, ...]:
        """Return all notes, and remove them from the recorder."""
        notes, self.notes = tuple(self.notes), deque()
        return notes


def _nothing(note: Note, /) -> None:
    """Ignore a note. Replaces `append` after `close`."""
