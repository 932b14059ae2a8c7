"""Marks the errors that a flow gets from an unavailable store, such as that of its rate limit.

A Kafka or Redis consumer does not count such an error as a failed attempt, because the record that
it was processing is not the cause. The mark is a note on the exception, so the error keeps its
class.
"""

from holon_actors.util.user_errors import add_note

_NOTE = "the store of a cache, rate limit or lock is unavailable"


def mark_store_outage(error: BaseException) -> None:
    """Mark an error, with a note that tracebacks show."""
    if not is_store_outage(error):
        add_note(error, _NOTE)


def is_store_outage(error: BaseException | None) -> bool:
    """Return whether an error is marked, or was raised from one that is."""
    visited_ids: set[int] = set()
    while error is not None and id(error) not in visited_ids:
        if _NOTE in getattr(error, "__notes__", ()):
            return True
        if isinstance(error, BaseExceptionGroup):
            return all(map(is_store_outage, error.exceptions))
        visited_ids.add(id(error))
        error = error.__cause__
    return False
