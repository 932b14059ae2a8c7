"""The items of a queue: messages, alone or in envelopes, and markers.

A *marker* is an item that the kernel puts between the messages: a signal that is due when all
messages before it have been handled. An envelope is a tuple of three. Three kinds of items
are tuples of four, and differ in their last part: None for a marker, an `OwnSource` for an *own
message* from a timer or a pipe of the actor, and the trace for a message that belongs to one (see
`_traced`). `_handling.deliver` takes any item.

A *pooled* item is a message that a pool with `PerNode` may move to another worker. It is a tuple of
five: the envelope, the trace or None, and its number in the order of arrival at the pool.
"""

from __future__ import annotations

from typing import Any, TypeAlias

__all__ = [
    "Envelope",
    "OwnSource",
    "enveloped",
    "is_marker",
    "is_own_message",
    "is_pooled",
    "is_traced",
    "opened",
]

# Message, sender, and the future that waits for the answer of an ask. A plain tuple, as it is made
# for many messages. A message without sender and answer needs no envelope, unless it is a tuple or
# None.
Envelope: TypeAlias = tuple[Any, Any, Any]


def opened(item: Any) -> Envelope:
    """Return an item of a queue as an envelope, without the trace that it may belong to."""
    envelope: Any = enveloped(item)
    whole: Envelope = envelope if len(envelope) == 3 or is_marker(item) else envelope[:3]
    return whole


def enveloped(item: Any) -> Envelope:
    """Like `opened`, but leave the trace. For code that handles messages."""
    return item if type(item) is tuple else (item, None, None)


def is_marker(item: Any) -> bool:
    """Return whether an item of a queue is a marker, see the module."""
    return type(item) is tuple and len(item) == 4 and item[3] is None


class OwnSource:
    """A timer or a pipe, as the mailbox knows it. It has at most one message there."""

    __slots__ = ("generation", "is_queued")

    def __init__(self, generation: int) -> None:
        self.generation = generation  # of the instance that owns it
        self.is_queued = False


def is_own_message(item: Any) -> bool:
    """Return whether an item of a queue comes from a timer or a pipe of its actor."""
    return type(item) is tuple and len(item) == 4 and type(item[3]) is OwnSource


def is_pooled(item: Any) -> bool:
    """Return whether an item of a queue was sent to the pool of its actor, see the module."""
    return type(item) is tuple and len(item) == 5


def is_traced(item: Any) -> bool:
    """Return whether an item of a queue is a message that belongs to a trace."""
    return type(item) is tuple and len(item) == 4 and not (is_marker(item) or is_own_message(item))
