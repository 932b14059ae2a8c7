"""Remembers the message ids that an activation has just used.

A caller may give a message an id, so that it is applied only once. An *activation* is one period in
which an entity is in memory, and a *turn* is its handling of one message.

An ask reads the row of its id when it arrives. That read misses an id that an earlier turn has used
but not yet committed, so such ids are also kept in memory.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

from holon_actors.durable.entities.owner.commits import Commits
from holon_actors.durable.rows import UsedId
from holon_actors.serving.errors import KeyReused
from holon_actors.storage.store import Row


def reused(message_id: str, use: str = "another message") -> KeyReused:
    """Return the error for an id that belongs to another message."""
    error = KeyReused(message_id)
    error.args = (f"the id {message_id!r} was used for {use}",)
    return error


def explain_missing_reply(message_id: str, used: UsedId) -> KeyReused:
    """Return the error for the duplicate of a message whose id has no reply."""
    if used.is_erased:
        return reused(message_id, "this ask, which has taken effect; `delete` has erased its reply")
    return reused(message_id, "a send, which has no reply")


class UsedIds:
    """Keeps each id until its write is committed, and the asks that had arrived by then are
    handled. `last_ask` returns the number of the last ask that has arrived.
    """

    def __init__(self, commits: Commits, last_ask: Callable[[], int]) -> None:
        self._commits = commits
        self._last_ask = last_ask
        self._ids: dict[bytes, UsedId] = {}
        # For each committed id: the number of the last ask at the time of the commit, and its key.
        self._committed: deque[tuple[int, bytes]] = deque()

    def add(self, key: bytes, used: UsedId) -> None:
        """Note an id whose row is in the write buffer."""
        self._ids[key] = used
        self._commits.after_commit(lambda _: self._committed.append((self._last_ask(), key)))

    def forget_before(self, next_ask: int) -> None:
        """Forget the ids that were committed before the ask with this number arrived. The reads of
        that ask and of all later ones find them in the store.
        """
        while self._committed:
            last_ask, key = self._committed[0]
            if last_ask >= next_ask:
                return
            self._committed.popleft()
            self._ids.pop(key, None)

    def find(self, key: bytes, rows: Sequence[Row]) -> UsedId | None:
        """Return the use of an id, given the result of reading its row."""
        used = self._ids.get(key)
        if used is None and rows:
            return UsedId.of(rows[0].value)
        return used
