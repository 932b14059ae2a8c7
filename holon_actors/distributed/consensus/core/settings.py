"""The settings of the core. Times are in ticks; `RaftSettings.tick_s` is the length of a tick."""

from dataclasses import dataclass

from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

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
    """The settings of elections and replication, for `RaftSettings(core=...)`. A tick lasts
    `RaftSettings.tick_s`. Times are in ticks, sizes in bytes. Raises `ConfigError` for invalid
    values.

    - `election_ticks`: the election timeout in ticks. A higher value causes fewer unnecessary
      elections but slows down failover. It must be greater than `heartbeat_ticks`. Each wait is
      random, up to twice this.
    - `heartbeat_ticks`: the heartbeat interval in ticks. A higher value reduces idle traffic, but
      members' knowledge of the leader is less current.
    - `pre_vote`: whether a member asks for pre-votes before it starts an election. Without them, a
      member that was partitioned disrupts the others when it returns.
    - `check_quorum`: whether a leader steps down when it loses contact with a quorum. Without this
      check, a partitioned leader considers itself the leader for longer.
    - `lease_reads`: whether `read(lease=True)` skips the round of heartbeats and relies on clocks
      instead.
    - `lease_drift`: how much faster one member's clock may run than another's. A higher value
      shortens leases. It is between 0 and 1.
    - `append_entries_max`: the maximum number of entries per replication message. A higher value
      means fewer messages but higher latency.
    - `append_bytes_max`: the same limit in bytes, with the same trade-off. A single entry may be
      larger.
    - `inflight_max`: the number of replication messages that may be in flight to one member. A
      higher value is faster on high-latency links, and takes more memory for each slow member.
    - `inflight_bytes_max`: the same limit in bytes. It must be at least `append_bytes_max`.
    - `uncommitted_bytes_max`: the total size of uncommitted commands that the leader accepts. A
      higher value lets more commands be in flight, and takes more memory when the quorum is slow.
    - `proposal_bytes_max`: the maximum size of a command. All other commands wait while a large one
      is replicated.
    - `reads_max`: the number of reads that may wait for a round of heartbeats. A higher value takes
      more memory. Further reads are rejected.
    - `chunk_bytes`: the maximum size of a snapshot chunk. Larger chunks bring a new member up to
      date faster, but increase the latency of commands during the transfer. On slow links, chunks
      shrink automatically so that they do not delay heartbeats.
    - `chunks_inflight_max`: the number of snapshot chunks that may be in flight to one member. A
      higher value is faster on high-latency links, and takes more memory for each member that
      receives a snapshot. While commands are arriving, a nearby member gets one chunk at a time.
    - `trailing_entries`: the number of entries that stay in the log after a snapshot, so that a
      slightly lagging member needs no snapshot. A higher value takes more memory and disk space.
    - `trailing_bytes_max`: the same limit in bytes, which matters if your commands are large.
    - `catch_up_rounds_max`: the number of rounds in which a new member must catch up before the
      change fails and the member remains a learner. See section 4.2.1 of the Raft thesis.
    """

    election_ticks: int = 10
    heartbeat_ticks: int = 1
    pre_vote: bool = True
    check_quorum: bool = True
    lease_reads: bool = False
    lease_drift: float = 0.1
    append_entries_max: int = 1_024
    append_bytes_max: int = 1 << 20
    inflight_max: int = 256
    inflight_bytes_max: int = 16 << 20
    uncommitted_bytes_max: int = 64 << 20
    proposal_bytes_max: int = 8 << 20
    reads_max: int = 100_000
    chunk_bytes: int = 1 << 20
    chunks_inflight_max: int = 6
    trailing_entries: int = 1_024
    trailing_bytes_max: int = 64 << 20
    catch_up_rounds_max: int = 10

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
