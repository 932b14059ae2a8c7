"""The pure core of `system.cluster.groups`: which node has made which membership.

A node changes only its own memberships, so there are no conflicts, and no locks. From its first
membership on, it has a *stream* to each other member: a snapshot, and then each change. The shell
delivers a stream in order and without gaps, or reports that its link is lost. Then the receiver
removes the node's memberships, and the node opens a new stream.

Two nodes can have several links, so only one of them may notice a loss. Therefore the sender
reopens a stream even if it has no memberships left, and the receiver asks for a lost one.

A snapshot can arrive before the gossip about its sender. It is listed only while that incarnation
of the sender is a member.

A *membership* says that an actor is in a named group, and is *listed* if users of this node see it.
A *member* is a node of the cluster. An *incarnation* is a number that grows each time a node starts
or rejoins. The *shell*, which does the I/O, is `group_streams.py`.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TypeAlias

from holon_actors.actors.errors import InvalidAddress
from holon_actors.actors.kernel.address import Address
from holon_actors.actors.kernel.message import DeadLetterSuppression, message

Entry: TypeAlias = tuple[str, str]  # a membership: the group's name, and the actor's address


def is_entry(entry: object) -> bool:
    """Return whether a value is an `Entry` that other nodes can read."""
    match entry:
        case tuple((str(name), str(address))):
            try:
                name.encode()
                Address.parse(address)
            except UnicodeError, InvalidAddress:
                return False
            return True
    return False


@message(name="holon.cluster.groups.v1.snapshot")
class GroupSnapshot(DeadLetterSuppression):
    """Opens a stream with all memberships of the sender. Later streams have higher numbers."""

    stream: int
    incarnation: int
    entries: tuple[Entry, ...]


@message(name="holon.cluster.groups.v1.change")
class GroupChange(DeadLetterSuppression):
    """A membership of the sender has started or ended."""

    stream: int
    entry: Entry
    is_member: bool


@message(name="holon.cluster.groups.v1.resend")
class GroupResend(DeadLetterSuppression):
    """Asks for a new stream in place of a lost one."""

    stream: int


GroupMessage: TypeAlias = GroupSnapshot | GroupChange | GroupResend


@dataclass(frozen=True, slots=True)
class GroupEffects:
    """`send` has the addresses of members with their messages. `changed` has the entries for which
    `GroupTable.is_listed` may have changed.
    """

    send: tuple[tuple[str, GroupMessage], ...] = ()
    changed: tuple[Entry, ...] = ()


@dataclass(slots=True)
class _Received:
    """The memberships of another node."""

    stream: int
    incarnation: int
    entries: dict[Entry, None]
    is_listed: bool = False  # the entries are included in `GroupTable._counts`


class GroupTable:
    """The memberships that one node knows. Other nodes are named by their addresses."""

    def __init__(self) -> None:
        self._incarnation: int | None = None  # None while this node is no member
        self._members: dict[str, int] = {}  # the incarnations of the other members
        self._own: dict[Entry, None] = {}  # the memberships that this node has made
        self._last_stream = 0
        self._has_joined = False  # this node has made a membership at some time
        # The number of the open stream to each member. Only members have one.
        self._streams: dict[str, int] = {}
        # The streams that other nodes have opened to this one.
        self._received: dict[str, _Received] = {}
        # The streams to this node that were lost, without their entries.
        self._lost: dict[str, _Received] = {}
        # The memberships of non-voters, which open no streams.
        self._relayed: dict[str, dict[Entry, None]] = {}
        # For each listed entry, the number of nodes that have made it.
        self._counts: dict[Entry, int] = {}

    def is_listed(self, entry: Entry) -> bool:
        """Return whether this node or another member has made a membership."""
        return entry in self._counts

    def unopened(self) -> list[str]:
        """Return the members that need a stream, and have none."""
        if not self._has_joined:
            return []
        return [address for address in self._members if address not in self._streams]

    @property
    def has_lost_streams(self) -> bool:
        """True if `ask_for_lost` has work to do."""
        return bool(self._lost)

    def set_members(self, incarnation: int | None, members: Mapping[str, int]) -> GroupEffects:
        """Take the incarnations of this node, or None if it has left, and of the other members."""
        members_before = self._members
        self._members = {} if incarnation is None else dict(members)
        # A stream ends when either of its nodes has a new incarnation, or is no member any more.
        if incarnation != self._incarnation:
            self._streams = {}
        self._streams = {
            address: stream
            for address, stream in self._streams.items()
            if self._members.get(address) == members_before[address]
        }
        self._incarnation = incarnation
        changed: list[Entry] = []
        for address, received in tuple(self._received.items()):
            if self._is_of_member(address, received):
                changed += self._list(received)
            elif received.is_listed or incarnation is None:
                changed += self._remove(address)
        return GroupEffects(changed=tuple(changed))

    # --- the memberships of this node ---

    def list_own(self) -> tuple[Entry, ...]:
        """Return the memberships that this node has made."""
        return tuple(self._own)

    def set_own(self, entry: Entry, *, is_member: bool) -> GroupEffects:
        """Start or end a membership of this node."""
        if not _set(self._own, entry, is_member):
            return GroupEffects()
        self._has_joined = True
        send = tuple(
            (address, GroupChange(stream, entry, is_member))
            for address, stream in self._streams.items()
        )
        step = 1 if is_member else -1
        return GroupEffects(send, changed=self._count((entry,), step))

    def open(self, address: str) -> GroupEffects:
        """Open the stream to a member, if it needs one."""
        if self._incarnation is None or address in self._streams or address not in self._members:
            return GroupEffects()
        self._last_stream += 1
        self._streams[address] = self._last_stream
        snapshot = GroupSnapshot(self._last_stream, self._incarnation, tuple(self._own))
        return GroupEffects(send=((address, snapshot),))

    def close(self, address: str) -> None:
        """Close the stream to a member, as a message of it may not arrive."""
        self._streams.pop(address, None)

    # --- the memberships of other nodes ---

    def receive(self, address: str, received: GroupMessage) -> GroupEffects:
        """Take a message of another node."""
        match received:
            case GroupSnapshot():
                return GroupEffects(changed=self._on_snapshot(address, received))
            case GroupChange():
                return GroupEffects(changed=self._on_change(address, received))
            case GroupResend():
                if self._streams.get(address) == received.stream:
                    self.close(address)
                return GroupEffects()

    def set_relayed(self, address: str, entries: Iterable[Entry]) -> GroupEffects:
        """Replace the listed memberships of a non-voter."""
        before = self._relayed.pop(address, {})
        after = dict.fromkeys(entries)
        if after:
            self._relayed[address] = after
        removed = self._count((entry for entry in before if entry not in after), -1)
        added = self._count((entry for entry in after if entry not in before), 1)
        return GroupEffects(changed=removed + added)

    def lose(self, address: str) -> GroupEffects:
        """Remove the memberships of a node, as it has stopped or the link to it is lost."""
        received = self._received.get(address)
        if received is None:
            return GroupEffects()
        self._lost[address] = _Received(received.stream, received.incarnation, {})
        return GroupEffects(changed=self._remove(address))

    def ask_for_lost(self) -> GroupEffects:
        """Ask for the lost streams. A node that is no member is asked only once."""
        lost = self._lost.items()
        send = tuple((address, GroupResend(received.stream)) for address, received in lost)
        self._lost = {
            address: received for address, received in lost if self._is_of_member(address, received)
        }
        return GroupEffects(send=send)

    def _on_snapshot(self, address: str, snapshot: GroupSnapshot) -> tuple[Entry, ...]:
        earlier = self._received.get(address)
        is_outdated = earlier is not None and earlier.stream > snapshot.stream
        if self._incarnation is None or is_outdated:
            return ()
        removed = () if earlier is None else self._remove(address)
        self._lost.pop(address, None)
        received = _Received(snapshot.stream, snapshot.incarnation, dict.fromkeys(snapshot.entries))
        self._received[address] = received
        if self._is_of_member(address, received):
            return removed + self._list(received)
        return removed

    def _on_change(self, address: str, change: GroupChange) -> tuple[Entry, ...]:
        received = self._received.get(address)
        if received is None or received.stream != change.stream:
            return ()
        if not _set(received.entries, change.entry, change.is_member) or not received.is_listed:
            return ()
        step = 1 if change.is_member else -1
        return self._count((change.entry,), step)

    def _is_of_member(self, address: str, received: _Received) -> bool:
        """Return whether a stream comes from the incarnation that is a member now."""
        return self._members.get(address) == received.incarnation

    def _list(self, received: _Received) -> tuple[Entry, ...]:
        """List the entries of a stream, and return them. Returns none if they were listed
        before.
        """
        if received.is_listed:
            return ()
        received.is_listed = True
        return self._count(received.entries, 1)

    def _remove(self, address: str) -> tuple[Entry, ...]:
        received = self._received.pop(address)
        return self._count(received.entries, -1) if received.is_listed else ()

    def _count(self, entries: Iterable[Entry], step: int) -> tuple[Entry, ...]:
        """Add `step` to the count of each entry, and return the entries."""
        counted = tuple(entries)
        for entry in counted:
            self._counts[entry] = self._counts.get(entry, 0) + step
            if not self._counts[entry]:
                del self._counts[entry]
        return counted


def _set(entries: dict[Entry, None], entry: Entry, is_member: bool) -> bool:
    """Add or remove an entry. Returns False if that changes nothing."""
    if (entry in entries) == is_member:
        return False
    if is_member:
        entries[entry] = None
    else:
        del entries[entry]
    return True
