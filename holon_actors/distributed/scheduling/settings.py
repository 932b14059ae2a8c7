"""How tasks are spread over workers, and how long results are kept."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

_KEEP = ("keep", "keep_max", "keep_bytes_max")


@wire_named("holon_actors.distributed.scheduling.settings.SchedulingSettings")
@dataclass(frozen=True, kw_only=True)
class SchedulingSettings:
    """The limits of a scheduler, with times in seconds. Raises `ConfigError` for invalid values."""

    batch: float = 0.05  # of work in one batch: longer costs less, and spreads worse
    slice: float = 0.25  # the same for the slices of a partition, which cost more to join
    batch_max: int = 10_000  # tasks
    batch_bytes_max: int = 16 * 2**20  # of input; must stay below what a link takes as one message
    poison_threshold: int = 3  # a task that ended so many workers is not retried
    straggler_factor: float = 3.0  # times the usual time: then another worker gets a copy
    straggler_min: float = 1.0  # no copy before: it must exceed the jitter of a busy machine
    keep: float = 3_600.0  # how long results of submitted jobs can be read after their end
    keep_max: int = 10_000  # such jobs: beyond it the oldest are forgotten sooner
    keep_bytes_max: int = 2**30  # of their results, likewise: more takes memory of coordinators

    def __post_init__(self) -> None:
        for name in ("batch", "slice", "batch_max", "batch_bytes_max", "poison_threshold", *_KEEP):
            if not getattr(self, name) > 0:
                raise ConfigError(f"{name}={getattr(self, name)}: must be greater than 0")
        if not self.straggler_factor > 1:
            raise ConfigError(f"straggler_factor={self.straggler_factor}: must be greater than 1")
