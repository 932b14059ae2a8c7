"""The events of cluster membership on `system.events`. Subscribe to `MemberEvent` for all."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.actors.cluster.effects import Announcement, ChangeKind
from holon_actors.actors.cluster.member import Member, member_of
from holon_actors.actors.kernel.events import ActorEvent
from holon_actors.util.wire_names import wire_named

__all__ = [
    "MemberDown",
    "MemberEvent",
    "MemberJoined",
    "MemberLeft",
    "MemberRecovered",
    "MemberSuspected",
    "SelfDown",
    "event_of",
]


@wire_named("holon_actors.actors.cluster.events.MemberEvent")
@dataclass(frozen=True, slots=True)
class MemberEvent(ActorEvent):
    """Base of the membership events. `member` shows the member as of the event."""

    member: Member


@wire_named("holon_actors.actors.cluster.events.MemberJoined")
class MemberJoined(MemberEvent):
    """A node has joined, or has rejoined as a new incarnation."""

    __slots__ = ()


@wire_named("holon_actors.actors.cluster.events.MemberSuspected")
class MemberSuspected(MemberEvent):
    """At least one node got no response from a member. The member may still be alive."""

    __slots__ = ()


@wire_named("holon_actors.actors.cluster.events.MemberRecovered")
class MemberRecovered(MemberEvent):
    """A suspect has responded and is alive again."""

    __slots__ = ()


@wire_named("holon_actors.actors.cluster.events.MemberLeft")
class MemberLeft(MemberEvent):
    """A member has left gracefully. The node may rejoin as a new incarnation."""

    __slots__ = ()


@wire_named("holon_actors.actors.cluster.events.MemberDown")
class MemberDown(MemberEvent):
    """A member was declared down, which is final, or a later start of its node has replaced it."""

    __slots__ = ()


@wire_named("holon_actors.actors.cluster.events.SelfDown")
class SelfDown(MemberEvent):
    """The cluster has declared this node down although the node is alive.

    The node was cut off for too long, or a program called `Cluster.down`. Other members may have
    reassigned the work of this node. The node rejoins as a new incarnation; if it must not rejoin,
    shut its system down.
    """

    __slots__ = ()


_EVENTS: dict[ChangeKind, type[MemberEvent]] = {
    "joined": MemberJoined,
    "suspected": MemberSuspected,
    "recovered": MemberRecovered,
    "left": MemberLeft,
    "down": MemberDown,
    "superseded": MemberDown,
    "self-down": SelfDown,
}


def event_of(change: Announcement) -> MemberEvent:
    """Return the event for a change."""
    return _EVENTS[change.kind](member_of(change.record))
