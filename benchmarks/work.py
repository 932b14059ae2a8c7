"""The shape of the benchmark table: what is measured, by whom, and what must hold.

Plain values only. The table itself is in `table.py`; judging a result is in `verdict.py`.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from benchmarks.units import Unit

OURS = "holon"
FREE_THREADED = "free-threaded"  # An entrant with this option runs on that build of Python.
TORCH = "torch"  # An entrant with this option runs in the environment that has PyTorch.


@dataclass(frozen=True, kw_only=True)
class Entrant:
    """One system taking part in one work."""

    system: str  # the name shown, and named by targets
    worker: str  # module of benchmarks.workers
    size: int  # messages, actors, leaves or runs: about a second of work for this system
    options: tuple[str, ...] = ()  # passed to the worker after work and size
    timeout_s: float = 180.0  # of one run
    tuned: bool = False  # Holon with other settings: it gets its own row, and no target

    @property
    def is_holon(self) -> bool:
        """Whether this is Holon in any form, so that a ratio to it compares Holon with itself."""
        return self.system.startswith(OURS)

    def is_among(self, names: Sequence[str]) -> bool:
        """Whether its name starts with one of these, in upper or lower case."""
        return any(self.system.lower().startswith(name.lower()) for name in names)


@dataclass(frozen=True, kw_only=True)
class Relative:
    """Ours is at least `factor` times as good as the best of `peers`."""

    factor: float
    peers: tuple[str, ...]

    def __str__(self) -> str:
        return f">= {self.factor:g}x"


@dataclass(frozen=True, kw_only=True)
class Absolute:
    """Ours is at least (or, where less is better, at most) `bound`, in the base unit."""

    bound: float


@dataclass(frozen=True, kw_only=True)
class Work:
    """One row of the benchmark table. The first entrant is Holon, and is held to the targets."""

    name: str  # for --only and JSON
    title: str
    unit: Unit
    entrants: tuple[Entrant, ...]
    targets: tuple[Relative | Absolute, ...]
