"""The messages between the members of a cluster, as plain values. `wire` encodes them.

The first of the `member_states` in a message is always the state of the sender.

A *member state* is what the nodes gossip about one member. A *helper* pings a silent member on
behalf of another node. An *accuser* has voted that a member has failed. A *seed* is a node that the
user has named as a way into the cluster. A reply repeats the `number` of its request.
"""

from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from holon_actors.actors.cluster.member_state import MemberState

MemberStates: TypeAlias = tuple[MemberState, ...]


class Addressee(NamedTuple):
    """The member for which a message is meant. Another process may have got its address."""

    incarnation: int
    is_seed: bool = False  # The sender has this member among its seeds.


@dataclass(frozen=True, slots=True)
class _Addressed:
    # None if the sender knows no member at the address.
    to: Addressee | None = field(default=None, kw_only=True, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Ping(_Addressed):
    """A request for a sign of life."""

    number: int
    member_states: MemberStates = ()


@dataclass(frozen=True, slots=True)
class Ack(_Addressed):
    """The reply to a ping. From a helper: the target has replied to the helper's ping."""

    number: int
    member_states: MemberStates = ()


@dataclass(frozen=True, slots=True)
class PingRequest(_Addressed):
    """A request to a helper to ping the target."""

    number: int
    target: str
    member_states: MemberStates = ()


@dataclass(frozen=True, slots=True)
class Nack(_Addressed):
    """The reply of a helper that got no reply from the target in time.

    A nack shows the asker that its own links work.
    """

    number: int
    member_states: MemberStates = ()


@dataclass(frozen=True, slots=True)
class Poll(_Addressed):
    """A question to an accuser: do you still accuse the target, which has not refuted since?"""

    number: int
    target: str
    incarnation: int
    refutation: int
    member_states: MemberStates = ()


@dataclass(frozen=True, slots=True)
class Confirm(_Addressed):
    """The reply to a poll: the sender still accuses the target."""

    number: int
    member_states: MemberStates = ()


@dataclass(frozen=True, slots=True)
class Gossip(_Addressed):
    """Changed member states. No reply is expected."""

    member_states: MemberStates = ()


@dataclass(frozen=True, slots=True)
class Sync(_Addressed):
    """A comparison of member tables.

    The first message has the state of the sender only. If the digests differ, the receiver replies
    with all its member states (`whole`). If they still differ, the first node replies with all of
    its own (`final`).
    """

    digest: int
    member_states: MemberStates = ()
    whole: bool = False
    final: bool = False


@dataclass(frozen=True, slots=True)
class Join(_Addressed):
    """A request to the seed to accept the sender, and all members that the sender knows."""

    number: int
    member_states: MemberStates = ()


@dataclass(frozen=True, slots=True)
class Welcome(_Addressed):
    """The reply to a join, with the states of all members."""

    number: int
    member_states: MemberStates = ()


@dataclass(frozen=True, slots=True)
class Invite(_Addressed):
    """A request to a seed that is no member: join the sender if one of its `seeds` is yours."""

    seeds: tuple[str, ...]
    member_states: MemberStates = ()


Message: TypeAlias = (
    Ping | Ack | PingRequest | Nack | Poll | Confirm | Gossip | Sync | Join | Welcome | Invite
)
