"""The behaviour of links, disks and the store in a simulation, as values, and the counts of a
link.
"""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.testing._text.showing import short_repr
from holon_actors.testing.delays import Constant, Delay, Exponential, Uniform
from holon_actors.typed_values.setting_checks import check_fraction, invalid_setting
from holon_actors.util.wire_names import wire_named

_SHORT = Uniform(0.000_1, 0.001)


def _check_delay(setting: str, value: object) -> None:
    if not isinstance(value, Constant | Uniform | Exponential):
        raise invalid_setting(setting, value, "Constant, Uniform or Exponential")


@wire_named("holon_actors.testing.profiles.LinkProfile")
@dataclass(frozen=True, kw_only=True, repr=False)
class LinkProfile:
    """The delays and faults of the simulated network from one node to another. By default there are
    no faults: everything arrives once and in order, after 0.1 to 1 ms.

    Frames that are sent together are lost, delayed or duplicated together. Times are virtual
    seconds, probabilities are from 0 to 1. Raises `ConfigError` for invalid values.

    Args:
        delay: The latency of the link. If it is longer than a heartbeat, nodes consider each other
            unreachable.
        loss: The probability that a send is lost. At 1 nothing arrives.
        duplicate: The probability of a second copy of a send, which arrives later, perhaps after
            newer sends.
        reorder: The probability that newer sends may overtake a send. All other sends keep their
            order.
        late_s: The longest extra delay of copies and of sends that are overtaken.
        bandwidth: Bytes per virtual second. Sends wait for earlier ones. None: no limit.
        capacity: The number of sends that can be in flight. When it is reached, `send` returns
            False. With a larger capacity, a crash loses more.
    """

    delay: Delay = _SHORT
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    late_s: float = 0.05
    bandwidth: float | None = None
    capacity: int = 1_000

    def __post_init__(self) -> None:
        for name in ("loss", "duplicate", "reorder"):
            check_fraction(f"LinkProfile({name})", getattr(self, name))
        _check_delay("LinkProfile(delay)", self.delay)
        if self.late_s < 0:
            raise invalid_setting(
                "LinkProfile(late_s)", self.late_s, "a number of seconds of at least 0"
            )
        if self.bandwidth is not None and self.bandwidth <= 0:
            raise invalid_setting(
                "LinkProfile(bandwidth)", self.bandwidth, "bytes per second above 0, or None"
            )
        if self.capacity < 1:
            raise invalid_setting("LinkProfile(capacity)", self.capacity, "at least 1 send")

    def __repr__(self) -> str:
        return short_repr(self)


@wire_named("holon_actors.testing.profiles.LinkStatistics")
@dataclass(frozen=True, kw_only=True)
class LinkStatistics:
    """Counts what the simulated network did with the sends from one node to another.

    Invariant: sent + duplicated == delivered + dropped + waiting.

    Attributes:
        sent: Accepted from the sender.
        delivered: Handed to a receiver, including copies.
        dropped: Lost by chance, by a partition, reset or crash, or because nothing listened.
        duplicated: Copies that the network made.
        reordered: Sends that newer ones were allowed to overtake.
        refused: Rejected because the link was full.
        waiting: In flight.
    """

    sent: int
    delivered: int
    dropped: int
    duplicated: int
    reordered: int
    refused: int
    waiting: int


_PROMPT = Constant(0.001)


@wire_named("holon_actors.testing.profiles.DiskProfile")
@dataclass(frozen=True, kw_only=True, repr=False)
class DiskProfile:
    """The behaviour of a node's disk. By default a crash keeps all synced data, loses all other
    data, and nothing else fails.

    Probabilities are from 0 to 1. Raises `ConfigError` for invalid values.

    Args:
        sync: The time that a sync takes, in virtual seconds. With a longer time, more data is
            unsynced at a crash.
        survival: The probability that an unsynced change survives a crash, whether or not earlier
            changes do.
        torn: A crash may leave only the start of an unsynced write.
        error: The probability that a read, write, truncate or sync fails.
        capacity: The bytes of all files together after which writes fail. None: no limit.
        rot: The probability that a read finds a flipped bit.
        lies: Half of all syncs report success without making anything durable. No durable program
            can survive this with a single disk.
    """

    sync: Delay = _PROMPT
    survival: float = 0.0
    torn: bool = False
    error: float = 0.0
    capacity: int | None = None
    rot: float = 0.0
    lies: bool = False

    def __post_init__(self) -> None:
        for name in ("survival", "error", "rot"):
            check_fraction(f"DiskProfile({name})", getattr(self, name))
        _check_delay("DiskProfile(sync)", self.sync)
        if self.capacity is not None and self.capacity < 0:
            raise invalid_setting(
                "DiskProfile(capacity)", self.capacity, "at least 0 bytes, or None"
            )

    def __repr__(self) -> str:
        return short_repr(self)


@wire_named("holon_actors.testing.profiles.StoreProfile")
@dataclass(frozen=True, kw_only=True, repr=False)
class StoreProfile:
    """The behaviour of the simulated store. By default nothing fails.

    Probabilities are from 0 to 1. Raises `ConfigError` for invalid values.

    Args:
        delay: The time that a request takes, and again its response, in virtual seconds. An
            operation fails after 10 seconds without a response.
        loss: The probability that a read or a commit fails, and has no effect.
        late: The probability that a commit fails, and is applied some seconds afterwards.
        no_response: The probability that a read or a commit is carried out, and then fails.
    """

    delay: Delay = _SHORT
    loss: float = 0.0
    late: float = 0.0
    no_response: float = 0.0

    def __post_init__(self) -> None:
        for name in ("loss", "late", "no_response"):
            check_fraction(f"StoreProfile({name})", getattr(self, name))
        _check_delay("StoreProfile(delay)", self.delay)

    def __repr__(self) -> str:
        return short_repr(self)
