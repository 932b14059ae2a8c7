"""The items of a queue: messages, alone or in envelopes, and markers.

A *marker* is an item that the kernel puts between the messages: a signal that is due when all
messages before it have been handled. A marker is a tuple of four, an envelope a tuple of three. The
code that handles messages unpacks three, so a marker raises ValueError there, and
`_handling.failed` recognizes it. Thus no message pays for a check. The envelope of a message that
belongs to a trace has four parts as well, of which the last one is not None: see `_traced`. So has
an *own message*, from a timer or a pipe of the actor: its last part is an `OwnSource`.
"""

from __future__ import annotations

from typing import Any, TypeAlias

__all__ = ["Envelope", "OwnSource", "enveloped", "is_marker", "is_own_message", "opened"]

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
