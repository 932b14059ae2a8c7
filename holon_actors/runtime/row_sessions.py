"""Reads the rows of SQLAlchemy in a result, and leaves the writing to the application.

A new row lacks its id until its session *flushes*, which sends the session's changes to the
database. But a flush also writes a change that was meant only for the response, and raises a
conflict before the resource's `try` around its commit. So a session with changes is *followed*:
when the application flushes it, as its commit does, the result is read again. The transaction is
still open then, so relationships and generated columns can load.

By default a commit *expires* all rows, which then cannot be read. Holon flushes such a session
itself, but only if a new row of it is returned.

These rules are frozen with the second encoding: see `result_changes` for why it stays.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from holon_actors.typed_values.orm_rows import is_mapped


class RowSessions:
    """The sessions of some rows."""

    def __init__(self, rows: list[Any]) -> None:
        self._states = {_state_of(row) for row in rows if is_mapped(type(row))}
        sessions = {state.session for state in self._states} - {None}
        self._changed = [
            session for session in sessions if session.new or session.dirty or session.deleted
        ]
        self._followed: dict[Any, Any] = {}  # The transaction of each followed session.
        # The relationships that were loaded without the changes of their followed session.
        self._outdated: list[tuple[Any, set[str]]] = []

    @property
    def has_changes(self) -> bool:
        """True if a session had something to flush when the function returned."""
        return bool(self._changed)

    @property
    def has_expired_rows(self) -> bool:
        """True if a commit or a rollback has expired one of the rows."""
        return any(state.expired for state in self._states)

    @property
    def awaits_flush(self) -> bool:
        """True if a row may still get generated values from a followed session."""
        return any(
            session.new or any(map(session.is_modified, session.dirty))
            for session in self._followed
        )

    def follow(self, on_flush: Callable[[Any, Any], None]) -> None:
        """Have `on_flush` called after each flush of the sessions that have changes."""
        for session in self._changed:
            self._followed[session] = session.get_transaction()
            # A session that outlives the call still has only one copy of this listener.
            sys.modules["sqlalchemy"].event.listen(session, "after_flush_postexec", on_flush)

    def follows(self, session: Any) -> bool:
        """Return whether a session is followed, and still in the transaction of the function."""
        return session in self._followed and self._followed[session] is session.get_transaction()

    def to_flush(self) -> set[Any]:
        """Return the sessions that have to be flushed before the rows are read."""
        if not self._changed:
            return set()
        return {
            state.async_session or state.session
            for state in self._states
            if state.pending and not self._is_left_unflushed(state.session)
        }

    def _is_left_unflushed(self, session: Any) -> bool:
        return session in self._followed and not session.expire_on_commit

    @contextmanager
    def without_autoflush(self) -> Iterator[None]:
        """Keep the loading of a relationship from flushing. An expiring session still does so if it
        has changes beyond the returned rows, because the relationship may depend on those.
        """
        with ExitStack() as stack:
            for session in self._changed:
                if self._is_left_unflushed(session) or self._has_changed_only_returned(session):
                    stack.callback(self._note_outdated, session, _loaded_relationships(session))
                    stack.enter_context(session.no_autoflush)
            yield

    def _has_changed_only_returned(self, session: Any) -> bool:
        if session.new or session.deleted:
            return False
        return self._states.issuperset(map(_state_of, session.dirty))

    def _note_outdated(self, session: Any, loaded_before: dict[Any, set[str]]) -> None:
        for state, loaded in _loaded_relationships(session).items():
            names = loaded - loaded_before.get(state, set())
            if names:
                self._outdated.append((state.object, names))

    def expire_outdated(self, session: Any) -> None:
        """After a flush, have the relationships that Holon has loaded before it loaded again."""
        for row, names in self._outdated:
            if row in session:
                session.expire(row, names)


def _state_of(row: Any) -> Any:
    return sys.modules["sqlalchemy"].inspect(row)


def _loaded_relationships(session: Any) -> dict[Any, set[str]]:
    """Return the names of the loaded relationships, by the state of each stored row."""
    states = map(_state_of, session.identity_map.values())
    return {state: set(state.mapper.relationships.keys()) - state.unloaded for state in states}
