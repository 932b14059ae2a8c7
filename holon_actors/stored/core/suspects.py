"""Remembers what has to run again after a SQL table has refused the write of a key.

A write has the changes of several handlers, and a *refusal* by a constraint or a trigger does not
say whose row was at fault. The key closes and loads again, and what was lost runs a second time, as
a *suspect*. That is an ask, a tell, or *work*: a stored message or a reminder. A suspect shares
its write with no other possible cause. So a second refusal is its own fault, and no handler runs a
third time.

A message is *in doubt* if the refused write was sent twice, because the first commit failed. That
commit may still be applied, and then the message must not run again.

This module only remembers. `sql.refusals` adds the suspects, and the start of a turn takes them.
"""

from collections.abc import Hashable, Iterable

from holon_actors.errors import RowRefused
from holon_actors.persistence.rows import Work


class MessageSet:
    """Some asks and tells, by identity. One object that was told twice is in the set twice."""

    __slots__ = ("_by_identity",)

    def __init__(self) -> None:
        # The values keep the objects alive, so that no other gets the same identity.
        self._by_identity: dict[tuple[int, int], list[tuple[object, object]]] = {}

    def add(self, message: object, reply: object) -> None:
        """Add a message. `reply` is the future of an ask, or None."""
        self._by_identity.setdefault((id(message), id(reply)), []).append((message, reply))

    def keep_only(self, messages: Iterable[tuple[object, object]]) -> None:
        """Remove all but some messages, each of which comes with its reply."""
        identities = {(id(message), id(reply)) for message, reply in messages}
        for identity in self._by_identity.keys() - identities:
            del self._by_identity[identity]

    def has(self, message: object, reply: object) -> bool:
        """Return whether the set has a message."""
        return (id(message), id(reply)) in self._by_identity

    def take(self, message: object, reply: object) -> bool:
        """Remove a message once, and return whether the set had it."""
        identity = (id(message), id(reply))
        occurrences = self._by_identity.get(identity)
        if occurrences is None:
            return False
        occurrences.pop()
        if not occurrences:
            del self._by_identity[identity]
        return True


class Suspects:
    """The suspects of one key."""

    def __init__(self) -> None:
        self.messages = MessageSet()
        # The value is None unless the work is known to have caused the refusal.
        self._refusal_by_work: dict[Hashable, RowRefused | None] = {}
        self._doubted = MessageSet()
        self._version_before_write = 0

    def add_work(self, work: Work, refusal: RowRefused | None) -> None:
        """Add a stored message or a reminder. With a `refusal`, its next attempt only fails."""
        self._refusal_by_work[_identify(work)] = refusal

    def has_work(self, work: Work) -> bool:
        """Return whether some work is a suspect."""
        return _identify(work) in self._refusal_by_work

    def take_work(self, work: Work) -> RowRefused | None:
        """Note that the next attempt of some work begins, and return its refusal if it has one."""
        return self._refusal_by_work.pop(_identify(work), None)

    def doubt(self, message: object, reply: object, expected_version: int) -> None:
        """Put a message in doubt. `expected_version` is the key's row version before the write."""
        self._doubted.add(message, reply)
        self._version_before_write = expected_version

    def end_doubt(self, row_version: int) -> MessageSet:
        """Return the messages that may be stored, given the row version that a new load has read.

        An unchanged version shows that the first commit has not been applied. Should that happen
        later, the key's next write has a stale version, so the second run is not stored as well.
        """
        doubted = self._doubted
        self._doubted = MessageSet()
        if row_version == self._version_before_write:
            return MessageSet()
        return doubted


def _identify(work: Work) -> Hashable:
    reminder = work.reminder
    if reminder is None:
        return work.key
    # A new reminder with the same name has the same row key, and must not inherit a refusal.
    return (work.key, reminder.due, reminder.seed, reminder.data)
