"""Decides whose fault it is that a SQL table has refused a write of a key.

An *author* of a write is a turn or a concurrent call whose changes it has. A table can only refuse
what it gets: an inserted row, or new values of the key's columns. The authors of those are the
write's possible *causes*. If there is just one, the refusal is its answer.

A refusal also loses the key's next write. So an insert must not join an author that cannot run
again, which `blocks_insert` tells.
"""

from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

from holon_actors.errors import RowRefused
from holon_actors.persistence.rows import Work


class Origin(Enum):
    """Where the message of a turn comes from. Only `start_loops` needs that, after a refusal."""

    OUTSIDE = auto()
    TELL_OF_START = auto()  # The key has told it to itself, and it stems from the start.
    START = auto()  # It stems from the start in another way, as from a timer that `started` sets.
    OTHER = auto()  # It is neither, as for a timer of a handler, or nobody has looked.


@dataclass(slots=True, eq=False, repr=False)
class Author:
    """A turn, a concurrent call, or other code that has changed a key, such as `started`."""

    reply: Any = None  # The future of its ask.
    work: Work | None = None  # Its stored message or reminder.
    is_repeatable: bool = False  # It runs again if the row of another author is refused.
    is_suspect: bool = False  # It runs again now, for that reason.
    origin: Origin = Origin.OTHER
    stashed_item: object = None  # Its handler has put this into the stash.
    refusal: RowRefused | None = None  # It has caused this.


class Authors:
    """The authors of the write in flight and of the next write of one loaded key."""

    __slots__ = ("_insert_count", "_next", "_sent", "_sent_insert_count", "_unrepeatable")

    def __init__(self) -> None:
        # The value is True for a possible cause.
        self._sent: dict[Author, bool] = {}
        self._next: dict[Author, bool] = {}
        # These two are of the next write.
        self._unrepeatable: dict[Author, None] = {}
        self._insert_count = 0
        self._sent_insert_count = 0

    def note_changes(self, author: Author, insert_count: int, *, has_new_values: bool) -> bool:
        """Note a checkpoint, after which the next write has so many inserted rows.

        Return whether the author is a possible cause of that write's refusal.
        """
        has_inserted = insert_count > self._insert_count
        self._insert_count = insert_count
        is_cause = has_inserted or has_new_values or self._next.get(author, False)
        self._next[author] = is_cause
        return is_cause

    def note_hidden_cause(self, author: Author) -> None:
        """Note that an author has changed columns which another one's checkpoint will have."""
        self._next[author] = True

    def note_unrepeatable(self, author: Author) -> None:
        """Note that an author would be lost with the next write, even if it has changed nothing."""
        if len(self._unrepeatable) < 2:  # With two, one of them is another than any author.
            self._unrepeatable[author] = None

    def blocks_insert(self, author: Author) -> bool:
        """Return whether an author's row must not join the next write.

        A refusal would lose another author that cannot run again. And if this author cannot, it
        has to be the only possible cause, or it would never learn of its refusal.
        """
        if any(other is not author for other in self._unrepeatable):
            return True
        if author.is_repeatable:
            return False
        return any(is_cause and other is not author for other, is_cause in self._next.items())

    def note_sent(self) -> None:
        """Note that the next write has become the write in flight."""
        self._sent = self._next
        self._next = {}
        self._unrepeatable.clear()
        self._sent_insert_count = self._insert_count
        self._insert_count = 0

    def note_taken_back(self) -> None:
        """Note that the write in flight has become a part of the next one."""
        for author, is_cause in self._sent.items():
            self._next[author] = is_cause or self._next.get(author, False)
        self._sent = {}
        self._insert_count += self._sent_insert_count
        # The callers that have only read are not known any more, and some may be unrepeatable.
        self.note_unrepeatable(Author())

    def forget_sent(self) -> None:
        """Note that the write in flight is applied."""
        self._sent.clear()

    def list_sent(self) -> list[Author]:
        """Return the authors of the write in flight."""
        return list(self._sent)

    def list_causes(self) -> list[Author]:
        """Return the possible causes of a refusal of the write in flight.

        A write may have the key's row without new values, as during a fill. Then any author can be.
        """
        causes = [author for author, is_cause in self._sent.items() if is_cause]
        return causes or self.list_sent()
