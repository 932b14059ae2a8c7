"""Remembers, from a refused write to the key's next load, what has to run again.

A *suspect* is a message, a stored message or a reminder that was lost with a refused write. It
runs again, and does not count as repeatable then. So if it is refused again, it is the only
possible cause, and no handler runs a third time.
"""

from collections.abc import Hashable, Iterable

from holon_actors.errors import RowRefused
from holon_actors.persistence.rows import Work


class MessageSet:
    """Some asks and tells, by identity. A caller may tell one object several times."""

    __slots__ = ("_alike",)

    def __init__(self) -> None:
        # The values keep the objects alive, so that no other gets the same identity.
        self._alike: dict[tuple[int, int], list[tuple[object, object]]] = {}

    def add(self, message: object, reply: object) -> None:
        """Add a message. `reply` is the future of an ask, or None."""
        self._alike.setdefault((id(message), id(reply)), []).append((message, reply))

    def keep_only(self, messages: Iterable[tuple[object, object]]) -> None:
        """Remove all but some messages, each of which comes with its reply."""
        identities = {(id(message), id(reply)) for message, reply in messages}
        for identity in self._alike.keys() - identities:
            del self._alike[identity]

    def has(self, message: object, reply: object) -> bool:
        """Return whether the set has a message."""
        return (id(message), id(reply)) in self._alike

    def take(self, message: object, reply: object) -> bool:
        """Remove a message once, and return whether the set had it."""
        identity = (id(message), id(reply))
        alike = self._alike.get(identity)
        if alike is None:
            return False
        alike.pop()
        if not alike:
            del self._alike[identity]
        return True


class Suspects:
    """The suspects of one key."""

    def __init__(self) -> None:
        self.messages = MessageSet()
        # Some work has an error if it is sure to have caused the refusal.
        self._works: dict[Hashable, RowRefused | None] = {}
        # These messages were in a write that was sent twice, and that expected this row version.
        self._doubted = MessageSet()
        self._expected_version = 0

    def add_work(self, work: Work, refusal: RowRefused | None) -> None:
        """Add a stored message or a reminder. With a `refusal`, its next attempt only fails."""
        self._works[_identify(work)] = refusal

    def has_work(self, work: Work) -> bool:
        """Return whether some work is a suspect."""
        return _identify(work) in self._works

    def take_work(self, work: Work) -> RowRefused | None:
        """Note that the next attempt of some work begins, and return its refusal if it has one."""
        return self._works.pop(_identify(work), None)

    def doubt(self, message: object, reply: object, expected_version: int) -> None:
        """Note that an earlier attempt of the refused write may yet store a message."""
        self._doubted.add(message, reply)
        self._expected_version = expected_version

    def end_doubt(self, row_version: int) -> MessageSet:
        """Take the row version of a load. Return the messages that the store may have by now.

        If the earlier attempt is applied after this load, the key's next write is rejected.
        """
        doubted = self._doubted
        self._doubted = MessageSet()
        return MessageSet() if row_version == self._expected_version else doubted


def _identify(work: Work) -> Hashable:
    """A new reminder with the same name has the same row, and must not inherit a refusal."""
    reminder = work.reminder
    return work.key if reminder is None else (work.key, reminder.due, reminder.seed, reminder.data)
