"""The settings of a member of a Raft group. Times are in seconds, sizes in bytes."""

from __future__ import annotations

from dataclasses import dataclass, field

from holon_actors.distributed.consensus.core.settings import CoreSettings
from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

__all__ = ["CoreSettings", "RaftSettings"]


@wire_named("holon_actors.distributed.consensus.settings.RaftSettings")
@dataclass(frozen=True, kw_only=True)
class RaftSettings:
    """The settings of a member. Use the same values on all members. Raises `ConfigError` for
    invalid values.
    """

    # The length of a tick of `core`. With 10 ticks to an election, a lost leader is replaced after
    # 0.5 to 1 s. Longer: less idle traffic, but a longer time without a leader. Must be longer than
    # a round trip and a disk sync.
    tick_s: float = 0.05
    core: CoreSettings = field(default_factory=CoreSettings)
    # A snapshot is taken when the log has grown by this many entries or bytes. Larger: fewer
    # pauses, but a longer start and more disk space.
    snapshot_entries: int = 100_000
    snapshot_bytes: int = 256 << 20
    # Clients whose last results are kept, so that repeated commands are not applied twice. The
    # least recently used is dropped first. More: more memory, larger snapshots.
    sessions_max: int = 10_000
    # Commands that a client sends in one turn of the event loop share an entry of the log, up to
    # this size. Larger: cheaper commands, later results. At most core.proposal_bytes_max.
    batch_bytes: int = 1 << 20
    # Batches of one client in flight. More: less waiting, but smaller batches.
    batches_max: int = 4
    # The time that a client waits for one member before it tries another one, and the pause after
    # it has tried all members and found no leader.
    attempt_s: float = 2.0
    pause_s: float = 0.05
    # Commands that are applied in one go. Larger: other work of the event loop waits longer.
    apply_slice: int = 1_000
    # Unread events that a watch keeps. The oldest are dropped first, and reported as EventsLost.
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
