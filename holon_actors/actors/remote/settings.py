"""The settings of links."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

__all__ = ["HEARTBEAT_S", "LinkSettings", "settled"]

HEARTBEAT_S = 1.0


@wire_named("holon_actors.actors.remote.settings.LinkSettings")
@dataclass(frozen=True, kw_only=True)
class LinkSettings:
    """The settings of a node's links. Times are in seconds."""

    # A peer that is silent for `silence_beats` heartbeats is lost. Larger: fewer false alarms on a
    # busy machine, but a real loss is noticed later.
    heartbeat_s: float = HEARTBEAT_S
    # Must be below 2, so that a loss is noticed within two heartbeats. Each heartbeat consists of
    # four pings.
    silence_beats: float = 1.6
    # A silent peer whose connection is intact is busy, not lost, for at most this long: it holds
    # the GIL, or blocks its event loop. Larger: a deadlocked peer is noticed later. 0: never busy.
    busy_s: float = 300.0
    # How long a peer may take to answer a HELLO before it counts as unreachable. None: two
    # heartbeats, but at least a second.
    connect_s: float | None = None
    # Unacknowledged messages and bytes per link. Larger: more memory when a peer is slow.
    buffer_messages: int = 100_000
    buffer_bytes: int = 64 * 1024 * 1024
    # Packets and bytes in flight; one packet is always allowed. Both ends must use the same
    # `window_packets`, as the receiver keeps packets that arrive early.
    window_packets: int = 256
    window_bytes: int = 16 * 1024 * 1024
    # A packet is closed when its envelopes reach this size, or when it has this many buffers.
    # Larger: fewer packets, but longer delays for messages behind a packet.
    packet_bytes: int = 65_536
    packet_buffers: int = 64
    # Addresses that are sent as numbers, per direction and session.
    names_max: int = 16_384
    # Asks and watches of one peer that are open here. More are refused.
    served_asks_max: int = 100_000
    served_watches_max: int = 1_000_000
    # Links to peers, and incoming HELLOs whose handshake is not complete.
    links_max: int = 4_096
    openings_max: int = 256

    def __post_init__(self) -> None:
        if not self.heartbeat_s > 0:
            raise ConfigError(f"LinkSettings(heartbeat_s={self.heartbeat_s}): must be more than 0")
        if not 0.5 < self.silence_beats < 2:
            raise ConfigError(f"silence_beats={self.silence_beats}: must be between 0.5 and 2")
        if not self.busy_s >= 0:
            raise ConfigError(f"LinkSettings(busy_s={self.busy_s}): must be at least 0")
        for name, value in vars(self).items():
            if name.endswith(("_max", "_bytes", "_messages", "_packets")) and value < 1:
                raise ConfigError(f"LinkSettings({name}={value}): must be at least 1")

    @property
    def silence_s(self) -> float:
        """The time after which a silent peer is lost or busy, in seconds."""
        return self.heartbeat_s * self.silence_beats

    @property
    def alive_s(self) -> float:
        """The age up to which a sign of life on the connection makes a silent peer busy, in
        seconds. A peer that stops just before its next ping has been quiet for longer when its
        silence is noticed.
        """
        return 0.7 * self.silence_s

    @property
    def opening_s(self) -> float:
        """The time that a peer has to respond to a handshake, in seconds."""
        return max(1.0, 2 * self.heartbeat_s) if self.connect_s is None else self.connect_s


def settled(links: LinkSettings | None, heartbeat_s: float) -> LinkSettings:
    """Return the link settings for a system with the arguments `links` and `heartbeat`. Raises
    `ConfigError` if the two contradict each other.
    """
    if links is None:
        return LinkSettings(heartbeat_s=heartbeat_s)
    if heartbeat_s not in (HEARTBEAT_S, links.heartbeat_s):
        raise ConfigError(
            f"heartbeat={heartbeat_s} conflicts with heartbeat_s={links.heartbeat_s} in links: "
            "set only one"
        )
    return links
