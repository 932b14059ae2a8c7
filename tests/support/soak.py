"""How many random runs the tests try.

`make test` tries a few. `HOLON_SEEDS=3` tries three times as many.
`HOLON_SOAK=1` tries the full number, in scenarios of full size, and `HOLON_SOAK=50` fifty times as
many, as `make soak` does.
"""

from __future__ import annotations

import os

__all__ = ["SOAK", "runs"]

SOAK = int(os.environ.get("HOLON_SOAK") or 0)
_SEEDS = int(os.environ.get("HOLON_SEEDS") or 1)


def runs(full: int, *, quick: int) -> int:
    """Return how many runs to try, given the full number and that of a quick test."""
    return full * SOAK if SOAK else max(quick, min(full, quick * _SEEDS))
