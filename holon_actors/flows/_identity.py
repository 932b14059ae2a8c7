"""Tokens: identities that survive pickling, so that the copies of a resource or of a concurrency
limit in another process are still the same one.
"""

from __future__ import annotations

import os
from itertools import count

__all__ = ["Token", "new_token"]

Token = tuple[int, bytes]  # later ones of a process are greater

_PROCESS = os.urandom(8)
_numbers = count()


def new_token() -> Token:
    """Return a token that differs from all others, of any process."""
    return next(_numbers), _PROCESS
