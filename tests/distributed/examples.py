"""How many examples Hypothesis tries: its default of 100 with `HOLON_SOAK=1`, fewer without."""

from __future__ import annotations

from hypothesis import settings

from tests.support.soak import runs

__all__ = ["some_examples"]

some_examples = settings(max_examples=runs(100, quick=10))
