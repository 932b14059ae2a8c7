"""How many seeds a promise is tried with."""

from __future__ import annotations

from tests.support.soak import runs

SEEDS = runs(1_000, quick=20)
SEEDS_REMOTE = runs(100, quick=2)
