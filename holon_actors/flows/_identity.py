"""Tokens: identities that survive pickling, so that the copies of a resource or of a concurrency
limit in another process are still the same one.
"""

from __future__ import annotations

from itertools import count

from holon_actors.util.forks import this_process

__all__ = ["Token", "new_token"]

Token = tuple[int, bytes]  # later ones of a process are greater

_numbers = count()


def new_token() -> Token:
    """Return a token that differs from all others, of any process."""
    return next(_numbers), this_process().encode()
