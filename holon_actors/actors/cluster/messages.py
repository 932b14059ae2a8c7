"""The messages between the members of a cluster, as plain values. `wire` encodes them.

The first of the `records` in a message is always the record of the sender.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from holon_actors.actors.cluster.record import MemberRecord

__all__ = [
    "Ack",
    "Confirm",
    "Gossip",
    "Invite",
    "Join",
    "Message",
    "Nack",
    "Ping",
    "PingRequest",
    "Poll",
    "Sync",
    "Welcome",
]

Records: TypeAlias = tuple[MemberRecord, ...]


@dataclass(frozen=True, slots=True)
class Ping:
    """A request for a sign of life."""

    number: int
    records: Records = ()


@dataclass(frozen=True, slots=True)
class Ack:
    """The answer to a ping. From a helper: the target has answered the helper's ping."""

    number: int
    records: Records = ()


@dataclass(frozen=True, slots=True)
class PingRequest:
    """A request to a helper to ping the target."""

    number: int
    target: str
    records: Records = ()


@dataclass(frozen=True, slots=True)
class Nack:
    """The answer of a helper that got no answer from the target in time.

    A nack shows the asker that its own links work.
    """

    number: int
    records: Records = ()


@dataclass(frozen=True, slots=True)
class Poll:
    """A question to an accuser: do you still accuse the target, which has not refuted since?"""

    number: int
    target: str
    incarnation: int
    refutation: int
    records: Records = ()


@dataclass(frozen=True, slots=True)
class Confirm:
    """The answer to a poll: the sender still accuses the target."""

    number: int
    records: Records = ()


@dataclass(frozen=True, slots=True)
class Gossip:
    """Changed records. No answer is expected."""

    records: Records = ()


@dataclass(frozen=True, slots=True)
class Sync:
    """A comparison of member tables.

    The first message has the record of the sender only. If the digests differ, the receiver replies
    with all its records (`whole`). If they still differ, the first node replies with all of its own
    (`final`).
    """

    digest: int
    records: Records = ()
    whole: bool = False
    final: bool = False


@dataclass(frozen=True, slots=True)
class Join:
    """A request to the seed to accept the sender, and all members that the sender knows."""

    number: int
    records: Records = ()


@dataclass(frozen=True, slots=True)
class Welcome:
    """The answer to a join, with the records of all members."""

    number: int
    records: Records = ()


@dataclass(frozen=True, slots=True)
class Invite:
    """A request to a seed that is no member: join the sender if one of its `seeds` is yours."""

    seeds: tuple[str, ...]
    records: Records = ()


Message: TypeAlias = (
    Ping | Ack | PingRequest | Nack | Poll | Confirm | Gossip | Sync | Join | Welcome | Invite
)
