"""The intervals and limits of cluster membership.

All times follow from the heartbeat: `SwimSettings.of(heartbeat)` scales them.
"""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.errors import ConfigError


@dataclass(frozen=True, kw_only=True)
class SwimSettings:
    """Times are in seconds. Raises `ConfigError` for a value that is not above 0."""

    probe_interval_s: float = 1.0  # one member is probed per interval; longer: later detection
    ping_timeout_s: float = 0.4  # more than a round trip, less than the interval
    gossip_interval_s: float = 0.2  # while records change; shorter: faster, more messages
    sync_interval_s: float = 2.0  # tables are compared; shorter: lost gossip is repaired sooner
    lost_interval_s: float = 1.0  # a lost member is contacted; bounds healing of partitions
    seed_interval_s: float = 3.0  # a seed that is no member is contacted; bounds a split
    suspicion_min_s: float = 4.0  # a suspect's time to refute when all voters accuse it
    suspicion_max_factor: float = 2.0  # the same time for a bare majority, as a multiple
    quorum_grace_s: float = 1.5  # from the deciding vote to the poll; over two gossip intervals
    poll_retry_s: float = 2.0  # before a poll that found no majority is repeated
    poll_stagger_s: float = 0.15  # between polls of different nodes; longer: fewer, and later
    pledge_s: float = 10.0  # a confirmation binds for so long; longer: safer, slower after crashes
    quiet_s: float = 1.0  # after a pause of its own, a node accuses no member for so long
    forget_after_s: float = 3600.0  # members gone for so long are dropped from the table
    down_tries: int = 5  # of so many attempts to reach lost members, one includes down members
    seed_tries: int = 3  # responses of a seed that stays no member, before a warning
    seeds_max: int = 64  # seeds beyond this number replace the oldest ones
    helpers: int = 3  # members that also ping a silent member; more: fewer false accusations
    fanout: int = 3  # members that get changed records per gossip interval
    checks_max: int = 8  # suspects probed at the same time; more: quicker quorums, bursts
    spread: int = 6  # transmissions of a changed record, times log10 of the members
    broadcasts_max: int = 24  # changed records per message
    members_max: int = 1_000  # records beyond this number are rejected
    relays_max: int = 64  # pings on behalf of other members at the same time; more are rejected
    health_max: int = 8  # limit of the local health score: the slowdown is at most this plus 1

    def __post_init__(self) -> None:
        for name, value in vars(self).items():
            if not value > 0:
                raise ConfigError(f"SwimSettings({name}={value}): must be more than 0")
        if self.ping_timeout_s >= self.probe_interval_s:
            raise ConfigError(
                f"SwimSettings(ping_timeout_s={self.ping_timeout_s}): must be less than "
                f"probe_interval_s={self.probe_interval_s}, to leave time for indirect probes"
            )
        if self.suspicion_max_factor < 1:
            raise ConfigError(
                f"SwimSettings(suspicion_max_factor={self.suspicion_max_factor}): "
                "must be at least 1"
            )

    @classmethod
    def of(cls, heartbeat_s: float) -> SwimSettings:
        """Return the defaults, which are for a heartbeat of 1 s, scaled to `heartbeat_s`."""
        if not heartbeat_s > 0:
            raise ConfigError(f"heartbeat={heartbeat_s}: must be more than 0")
        base = cls()
        scaled = {
            name: value * heartbeat_s for name, value in vars(base).items() if name.endswith("_s")
        }
        return cls(**scaled)
