"""The settings of links."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import timedelta

from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

HEARTBEAT_S = 1.0


@wire_named("holon_actors.actors.remote.settings.LinkSettings")
@dataclass(frozen=True, kw_only=True)
class LinkSettings:
    """The settings of a node's links, for `ActorSystem(links=...)`. Times are in seconds.

    - `heartbeat_s`: the heartbeat interval, in seconds. A higher value causes fewer false alarms on
      an overloaded machine, but detects a real failure later. Each heartbeat consists of four
      pings.
    - `silence_beats`: heartbeat intervals of silence after which a peer is lost. Must be below 2.
    - `busy_s`: how long a peer may be busy before it is lost. With 0, every silent peer is lost. A
      higher value detects a deadlocked peer later.
    - `connect_s`: the time that a new peer has to respond. None means two heartbeats, but at least
      a second.
    - `buffer_messages`: the maximum number of unacknowledged messages per link. A higher value
      takes more memory when a peer is slow.
    - `buffer_bytes`: the same limit in bytes. One message may be larger.
    - `window_packets`: the maximum number of packets in flight. Both ends must use the same value.
      The receiver keeps packets that arrive early.
    - `window_bytes`: the same limit in bytes. One packet is always allowed.
    - `packet_bytes`: the size at which a packet is closed to further messages. A higher value means
      fewer packets, but longer delays behind one. A packet of more than 64 times this size is sent
      in parts of that size, 4 MiB at most.
    - `packet_buffers`: the maximum number of large buffers in one packet.
    - `names_max`: the number of addresses, per direction, that are abbreviated to integers on the
      wire.
    - `served_asks_max`: the maximum number of pending asks from one peer. Further asks are
      rejected.
    - `served_watches_max`: the maximum number of watches from one peer.
    - `links_max`: the maximum number of peers. The limit on open files may allow fewer.
    - `openings_max`: the maximum number of links that are being opened at one time.

    Holon's own tasks, results, calls and streams are counted apart from your messages, and are
    never dropped at a full buffer.

    For TCP on Linux, any byte shows that a peer is alive, so a packet may take six minutes. For
    `ipc://` and on other systems, a whole frame must arrive every 1.1 heartbeats. There, a new link
    with keys does not wait for a busy node.

    A peer that has used up `busy_s` gets no more time until it has responded. The end of a busy
    period of a minute or more is logged at WARNING.

    The manual explains how links treat
    [host names](../networks.md#host-names), proxies and wrong
    addresses.
    """

    heartbeat_s: float = HEARTBEAT_S
    silence_beats: float = 1.6
    busy_s: float = 300.0
    connect_s: float | None = None
    buffer_messages: int = 100_000
    buffer_bytes: int = 64 * 1024 * 1024
    window_packets: int = 256
    window_bytes: int = 16 * 1024 * 1024
    packet_bytes: int = 65_536
    packet_buffers: int = 64
    names_max: int = 16_384
    served_asks_max: int = 100_000
    served_watches_max: int = 1_000_000
    links_max: int = 4_096
    openings_max: int = 256

    def __post_init__(self) -> None:
        for name in ("heartbeat_s", "busy_s", "connect_s"):
            seconds = getattr(self, name)
            if isinstance(seconds, str | timedelta):
                raise ConfigError(f"LinkSettings({name}={seconds!r}): must be a number of seconds")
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


def checked_labels(argument: str, value: object) -> frozenset[str]:
    """Return one label or several as a set. `argument` starts the text of the `ConfigError`."""
    labels = [value]
    if isinstance(value, Iterable) and not isinstance(value, str):
        labels = list(value)
    are_valid = all(isinstance(label, str) and label for label in labels)
    if isinstance(value, dict) or not are_valid:
        raise ConfigError(f"{argument}={value!r}): must be a non-empty string, or several")
    return frozenset(map(str, labels))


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
