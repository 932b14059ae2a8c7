"""The settings of the core. Times are in ticks; `RaftSettings.tick_s` is the length of a tick."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

__all__ = ["CoreSettings"]

_COUNTS = (
    "election_ticks",
    "heartbeat_ticks",
    "append_entries_max",
    "append_bytes_max",
    "inflight_max",
    "inflight_bytes_max",
    "uncommitted_bytes_max",
    "proposal_bytes_max",
    "reads_max",
    "chunk_bytes",
    "chunks_inflight_max",
    "trailing_bytes_max",
    "catch_up_rounds_max",
)


@wire_named("holon_actors.distributed.consensus.core.settings.CoreSettings")
@dataclass(frozen=True, kw_only=True)
class CoreSettings:
    """The settings of the Raft core. Times are in ticks, sizes in bytes. Raises `ConfigError` for
    invalid values.
    """

    election_ticks: int = 10  # without a leader before an election; at random up to twice that
    heartbeat_ticks: int = 1  # must be below election_ticks
    pre_vote: bool = True  # ask for pre-votes before an election
    check_quorum: bool = True  # a leader without a quorum for election_ticks steps down
    lease_reads: bool = False  # allow reads that rely on similar clocks, within lease_drift
    lease_drift: float = 0.1  # how much faster one member's clock may be than another's: 0 to 1
    append_entries_max: int = 1_024  # in one request; more: fewer messages, later replies
    append_bytes_max: int = 1 << 20  # of data in one request, unless one entry has more
    inflight_max: int = 256  # requests to one member without a reply
    inflight_bytes_max: int = 16 << 20  # of data in these requests; at least append_bytes_max
    uncommitted_bytes_max: int = 64 << 20  # of proposals at the leader; more are refused as busy
    proposal_bytes_max: int = 8 << 20  # of one proposal; larger ones are refused
    reads_max: int = 100_000  # waiting for a heartbeat round; more are refused
    # The most bytes of a snapshot in one message; on slow links it is less. Larger: less work for
    # each byte, but commands wait longer behind a chunk.
    chunk_bytes: int = 1 << 20
    chunks_inflight_max: int = 6  # to one member without a reply; while commands come, only 1
    trailing_entries: int = 1_024  # entries kept behind a snapshot for slow members
    trailing_bytes_max: int = 64 << 20  # in these entries
    catch_up_rounds_max: int = 10  # of a new voter, before it stays a learner (thesis 4.2.1)

    def __post_init__(self) -> None:
        for name in _COUNTS:
            if getattr(self, name) < 1:
                raise ConfigError(f"{name}={getattr(self, name)!r}: must be at least 1")
        if self.heartbeat_ticks >= self.election_ticks:
            raise ConfigError(
                f"heartbeat_ticks={self.heartbeat_ticks}: must be less than election_ticks,"
                f" which is {self.election_ticks}"
            )
        if not 0 <= self.lease_drift < 1:
            raise ConfigError(f"lease_drift={self.lease_drift}: must be at least 0 and less than 1")
        if self.trailing_entries < 0:
            raise ConfigError(f"trailing_entries={self.trailing_entries}: must be at least 0")
        if self.lease_reads and not self.check_quorum:
            raise ConfigError("lease_reads=True requires check_quorum=True, on which leases rely")
