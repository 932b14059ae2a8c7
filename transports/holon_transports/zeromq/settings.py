"""The settings of a ZeroMQ transport."""

from dataclasses import dataclass, fields

from holon_actors.errors import ConfigError


@dataclass(frozen=True, kw_only=True)
class ZmqSettings:
    """Limits and timeouts of a ZeroMQ transport.

    All times are in seconds, and all values must be above zero. Raises `ConfigError`.
    """

    # Sends that may wait in one direction of a connection, at each end. A higher value takes more
    # memory for a slow peer, and its slowness is noticed later.
    sends_queued_max: int = 1_000

    # The limit for the receiving end alone, or None to use `sends_queued_max`. A connection whose
    # queue is full reads nothing more, and so replies to no pings.
    receives_queued_max: int | None = None

    # Bytes of one frame; must exceed the largest message or buffer. libzmq allocates the size that
    # a peer announces, so a higher value lets a peer take more memory.
    frame_bytes_max: int = 256 * 1024 * 1024

    # Frames in one send. libzmq collects all of them before it delivers any.
    frames_max: int = 1_025

    # Accepted connections. Further ones are rejected until some have ended. Each takes a file
    # descriptor, of which a process often has 1,024.
    connections_max: int = 500

    # Seconds after which a silent accepted peer is forgotten; must exceed the timeout of the link
    # layer. A higher value takes more memory for peers that come and go.
    accepted_idle_s: float = 60.0

    # Replaces `accepted_idle_s` for a peer whose connection is still open, unless it is None.
    connected_idle_s: float | None = None

    # Seconds that a connection and its handshake may take. Higher values keep half-open connections
    # longer.
    connect_s: float = 2.0
    handshake_s: float = 5.0

    # The least times between the starts of attempts to connect. The first is drawn between one and
    # two times this value, and each further one is twice as long, up to the maximum.
    reconnect_first_s: float = 0.05
    reconnect_max_s: float = 1.0

    # A connection is pinged every `probe_s`, and ended if nothing arrives within
    # `probe_patience_s` after a ping. For TCP on Linux any byte counts, and else a whole frame.
    probe_s: float = 5.0
    probe_patience_s: float = 10.0

    # Replaces `probe_patience_s` where the kernel does not report when the last byte arrived: for
    # ipc://, and outside of Linux. `quiet_s` notices a stopped peer there only after this
    # time. With None, `probe_patience_s` applies there too.
    unmeasured_patience_s: float | None = None

    # Seconds that accepted frames may take to be sent after a close. A higher value makes exits
    # slower when peers do not read.
    linger_s: float = 0.5

    # Connections that the operating system holds until they are accepted.
    backlog: int = 256

    # A buffer of at least this size is sent without a copy. Smaller ones are cheaper to copy, as
    # avoiding the copy takes a lock and work of another thread.
    zero_copy_bytes: int = 64 * 1024

    # Seconds between checks for idle peers and changed keys.
    housekeeping_s: float = 1.0

    def __post_init__(self) -> None:
        for field in fields(self):
            value = getattr(self, field.name)
            if value is not None and not value > 0:
                raise ConfigError(f"{field.name}={value!r}: must be above zero")
        if self.probe_patience_s <= self.probe_s:
            raise ConfigError("probe_patience_s must exceed probe_s")
        if self.reconnect_max_s < 2 * self.reconnect_first_s:
            raise ConfigError("reconnect_max_s must be at least twice reconnect_first_s")
