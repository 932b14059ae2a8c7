"""How tasks are spread over workers, and how long results are kept."""

from dataclasses import dataclass

from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

_KEEP = ("keep", "keep_max", "keep_bytes_max")


@wire_named("holon_actors.distributed.scheduling.settings.SchedulingSettings")
@dataclass(frozen=True, kw_only=True)
class SchedulingSettings:
    """How a coordinator batches tasks and keeps results, for `Coordinator(settings=...)`. Times are
    in seconds. Raises `ConfigError` for invalid values.

    - `batch`: the work that is sent to a worker at once. `batch_max` limits its tasks, and
      `batch_bytes_max` its input.
    - `slice`: the work in one slice of a job with `partition`.
    - `poison_threshold`: a task that has killed this many workers is not retried. A lost worker may
      return within 30 seconds, so `PoisonTask` waits for that time, unless the worker is known to
      have exited. If the task of a worker that has returned fails, the loss counts after all, and
      the task runs again. On the last attempt, the job fails with the task's own error.
    - `straggler_factor`, `straggler_min`: setting either one lets tasks run twice, to get past a
      slow worker. When a batch has taken `straggler_factor` times its usual time (3), and at least
      `straggler_min` (1), an idle worker gets a copy.
    - `keep`: how long the result of a submitted job can be read. Beyond `keep_max` results or
      `keep_bytes_max` bytes, the oldest go sooner. A job whose result stays at a worker keeps its
      input, to run again. Once such results were read, their inputs have the same limit of bytes.

    If a batch takes longer than a quarter of a second, its worker gives back the tasks that have
    not started. With process isolation, it does so when the slow task ends.

    Up to 64 tiny jobs, or 10 ms of work, wait at a worker for each slot. The coordinator takes them
    back if they wait longer. Jobs with `idempotent=False` wait at the coordinator.
    """

    # The work in one batch. Longer batches cost less, but are spread less evenly.
    batch: float = 0.05
    # The work in one slice of a partition. It is longer, as slices cost time to join. A slice
    # takes longer than this if most of the time of a smaller one would be a fixed cost.
    slice: float = 0.25
    # The most tasks in one batch.
    batch_max: int = 10_000
    # The most input in one batch. It must stay below what a link takes as one message.
    batch_bytes_max: int = 16 * 2**20
    # A task that has ended this many workers is not retried.
    poison_threshold: int = 3
    # When a batch has taken this many times its usual time, another worker gets a copy of it.
    # Without this and the next field, nothing is copied.
    straggler_factor: float | None = None
    # No batch is copied sooner than this. It must exceed the jitter of a busy machine.
    straggler_min: float | None = None
    # How long the results of a submitted job can be read after its end.
    keep: float = 3_600.0
    # Beyond this many ended jobs, or this size of their results, the oldest are forgotten sooner.
    # Higher values take more memory of the coordinators.
    keep_max: int = 10_000
    keep_bytes_max: int = 2**30

    def __post_init__(self) -> None:
        for name in ("batch", "slice", "batch_max", "batch_bytes_max", "poison_threshold", *_KEEP):
            if not getattr(self, name) > 0:
                raise ConfigError(f"{name}={getattr(self, name)}: must be greater than 0")
        if self.straggler_factor is not None and not self.straggler_factor > 1:
            raise ConfigError(f"straggler_factor={self.straggler_factor}: must be greater than 1")
