"""The identities of peers at a ROUTER socket.

An identity has three parts. A prefix marks the transports of this package. Random bytes follow:
without keys, a peer that can guess the identity of another connection can take its place. These
two parts are the same for all connections of a channel. The last part counts those connections.

The count is needed behind a proxy, which may still deliver frames of one connection when the next
is open. If both had the same identity, libzmq 4.3.5 would stop reading the older one, and would
abort the process with "Assertion failed: !_io_error" once that one is reset.
"""

import secrets

_PREFIX = b"holon1"
_RANDOM_BYTES = 12
_COUNT_BYTES = 4
# `identity[CHANNEL_PART]` is the same for all connections of a channel.
CHANNEL_PART = slice(-_COUNT_BYTES)

# The identity of a listener that knows the count. A dialled channel counts only for such a one.
LISTENER_IDENTITY = "holon2"


def new_identity() -> bytes:
    """Return the first identity of a dialled channel."""
    return _PREFIX + secrets.token_bytes(_RANDOM_BYTES) + bytes(_COUNT_BYTES)


def next_identity(identity: bytes) -> bytes:
    """Return the identity of a channel's next connection, which compares as greater."""
    return (int.from_bytes(identity) + 1).to_bytes(len(identity))


def is_identity(identity: bytes) -> bool:
    """Return whether this module made an identity. For other ZeroMQ programs the ROUTER mostly
    makes one up.
    """
    size = len(_PREFIX) + _RANDOM_BYTES + _COUNT_BYTES
    return len(identity) == size and identity.startswith(_PREFIX)
