"""The settings of a member of a Raft group. Times are in seconds, sizes in bytes.

`RaftSettings` has those of the member's actor and of clients. The settings of the algorithm itself
are in `core/settings.py`.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from holon_actors.distributed.consensus.core.settings import CoreSettings
from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

__all__ = ["CoreSettings", "RaftSettings"]


@wire_named("holon_actors.distributed.consensus.settings.RaftSettings")
@dataclass(frozen=True, kw_only=True)
class RaftSettings:
    """The settings of a member, for `RaftGroup(settings=...)`. Use the same values on all members.
    Raises `ConfigError` for invalid values.

    - `tick_s`: the length of a tick in seconds. A longer tick reduces idle traffic but slows down
      failover, which takes 10 to 20 ticks. It must be longer than a round trip and an fsync.
    - `core`: the settings of the consensus algorithm.
    - `snapshot_entries`: the number of new log entries that triggers a snapshot. A higher value
      means fewer pauses, but a slower start and more disk usage.
    - `snapshot_bytes`: the same threshold in bytes, with the same trade-off.
    - `sessions_max`: the number of clients for which the group can detect duplicate commands. A
      higher value takes more memory and makes snapshots larger. The least recently used is evicted
      first.
    - `batch_bytes`: the maximum size of a batch of commands. Larger batches lower the cost per
      command but increase latency. It must not exceed `proposal_bytes_max`. Commands from one
      iteration of the event loop form a batch, which is one log entry.
    - `batches_max`: the number of batches that a client may have in flight. With more, commands
      wait less for each other, but batches are smaller.
    - `attempt_s`: how long a client waits for one member before it tries another. A higher value
      gives slow members more time, but the client takes longer to give up on a dead one.
      Time in which commands are crossing a slow link does not count.
    - `pause_s`: a client's backoff after it has tried all members and found no leader. A higher
      value reduces traffic while there is no leader, but the client finds the new leader later.
    - `apply_slice`: the number of commands that a member applies without yielding to the event
      loop. A higher value increases throughput, but other work in the process waits longer. The
      member also yields after a tenth of a tick.
    - `events_max`: the number of unread events that a `watch()` buffers. A higher value tolerates
      slower readers and takes more memory. The oldest are dropped first, and reported as
      `EventsLost`.
    """

    tick_s: float = 0.05
    core: CoreSettings = field(default_factory=CoreSettings)
    snapshot_entries: int = 100_000
    snapshot_bytes: int = 256 << 20
    sessions_max: int = 10_000
    batch_bytes: int = 1 << 20
    batches_max: int = 4
    attempt_s: float = 2.0
    pause_s: float = 0.05
    apply_slice: int = 1_000
    events_max: int = 1_000

    def __post_init__(self) -> None:
        for name in ("tick_s", "attempt_s", "pause_s"):
            if not getattr(self, name) > 0:
                raise ConfigError(
                    f"RaftSettings({name}={getattr(self, name)}): must be greater than 0"
                )
        for name, value in vars(self).items():
            if type(value) is int and value < 1:
                raise ConfigError(f"RaftSettings({name}={value}): must be at least 1")
        if self.batch_bytes > self.core.proposal_bytes_max:
            raise ConfigError(
                f"RaftSettings(batch_bytes={self.batch_bytes}): must be at most"
                f" core.proposal_bytes_max, which is {self.core.proposal_bytes_max}"
            )

    @property
    def election_s(self) -> float:
        """The minimum election timeout, in seconds."""
        return self.tick_s * self.core.election_ticks
