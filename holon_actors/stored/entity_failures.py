"""Tells a caller why a flow's call to an entity has failed, without revealing keys or addresses.

Plain actors raise the same error classes as entities do. So the code that calls an entity marks its
errors with `mark_as_of_entity`, and a protocol translates a marked error with `entity_failure`.
"""

from typing import NamedTuple

from holon_actors.actors import ActorNotFound, AskTimeout, MailboxFull, NodeUnreachable
from holon_actors.errors import KeyReused, StoreUnavailable


class EntityFailure(NamedTuple):
    """`kind` is "timeout", "unavailable" or "reused". `detail` has no key and no address."""

    kind: str
    detail: str


_FAILURES = {
    AskTimeout: EntityFailure("timeout", "a stored actor has not replied in time"),
    ActorNotFound: EntityFailure("unavailable", "a stored actor has no running host"),
    NodeUnreachable: EntityFailure("unavailable", "the host of a stored actor is unreachable"),
    MailboxFull: EntityFailure("unavailable", "too many calls wait for a stored actor"),
    StoreUnavailable: EntityFailure("unavailable", "the store is unavailable"),
    KeyReused: EntityFailure("reused", "the id of a message was used for another message"),
}


def mark_as_of_entity(error: Exception) -> None:
    """Mark an error that an ask or a send to an entity has raised."""
    if isinstance(error, tuple(_FAILURES)):
        vars(error)["of_entity"] = True


def entity_failure(error: BaseException | None) -> EntityFailure | None:
    """Return what a marked error means, or None. The flow has run up to that call, so the code of
    its `Answer` stays `FAILED`, and no client of Holon repeats it by itself.
    """
    if getattr(error, "of_entity", None) is not True:
        return None
    return next((failure for cls, failure in _FAILURES.items() if isinstance(error, cls)), None)
