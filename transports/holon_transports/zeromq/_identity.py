"""The identities of peers at a ROUTER socket.

An identity starts with a prefix that marks the transports of this package. The rest is random:
without keys, a peer that can guess the identity of another connection can take its place.
"""

from __future__ import annotations

import secrets

_PREFIX = b"holon1"
_RANDOM_BYTES = 16


def new_identity() -> bytes:
    """Return a new identity for a dialled channel, which keeps it over all reconnections."""
    return _PREFIX + secrets.token_bytes(_RANDOM_BYTES)


def is_identity(identity: bytes) -> bool:
    """Return whether `new_identity` made this identity. For other ZeroMQ programs the ROUTER mostly
    makes one up.
    """
    return len(identity) == len(_PREFIX) + _RANDOM_BYTES and identity.startswith(_PREFIX)
