"""The events of a member that `RaftGroup.watch` yields.

Each member has one `Feed`, which passes every event to all open `Watch` objects. A watch buffers a
limited number of events, so a slow reader never holds up the member.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import Self, TypeAlias

from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.distributed.consensus.events.LeaderChanged")
@dataclass(frozen=True, slots=True)
class LeaderChanged:
    """This member follows a new leader, or no longer knows a leader (None)."""

    leader: str | None
    term: int


@wire_named("holon_actors.distributed.consensus.events.MembersChanged")
@dataclass(frozen=True, slots=True)
class MembersChanged:
    """The members of the group have changed. While the change is `joint`, `voters` are the new
    voters.
    """

    voters: tuple[str, ...]
    learners: tuple[str, ...]
    joint: bool


@wire_named("holon_actors.distributed.consensus.events.Applied")
@dataclass(frozen=True, slots=True)
class Applied:
    """This member's state machine has applied all entries up to `index`."""

    index: int


@wire_named("holon_actors.distributed.consensus.events.MessageRefused")
@dataclass(frozen=True, slots=True)
class MessageRefused:
    """This member has dropped invalid messages, which no correct member would send. `count` is
    their number for this `reason` since the last such event.
    """

    sender: str
    reason: str
    count: int


@wire_named("holon_actors.distributed.consensus.events.SnapshotFailed")
@dataclass(frozen=True, slots=True)
class SnapshotFailed:
    """A snapshot of the state could not be taken. The log grows until a snapshot succeeds."""

    reason: str


@wire_named("holon_actors.distributed.consensus.events.MemberFailed")
@dataclass(frozen=True, slots=True)
class MemberFailed:
    """This member is out of service. This is the last event."""

    cause: str


@wire_named("holon_actors.distributed.consensus.events.EventsLost")
@dataclass(frozen=True, slots=True)
class EventsLost:
    """The reader of `RaftGroup.watch` was too slow, so `count` events were dropped here."""

    count: int


GroupEvent: TypeAlias = (
    LeaderChanged
    | MembersChanged
    | Applied
    | MessageRefused
    | SnapshotFailed
    | MemberFailed
    | EventsLost
)


class Watch:
    """An async iterator over the events of a member, from its creation on. It ends with its `async
    with` block, with `close`, or when the member stops.
    """

    def __init__(self, feed: Feed, capacity: int) -> None:
        self._feed = feed
        self._unread: deque[GroupEvent] = deque()
        self._capacity = capacity
        self._lost = 0
        self._closed = False
        self._waiter: asyncio.Future[None] | None = None

    def push(self, event: GroupEvent) -> None:
        """Add an event. If the buffer is full, the oldest is dropped."""
        if len(self._unread) >= self._capacity:
            self._unread.popleft()
            self._lost += 1
        self._unread.append(event)
        self._wake()

    def close(self) -> None:
        """Take no more events. Unread events can still be read."""
        self._closed = True
        self._feed.remove(self)
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def __aiter__(self) -> AsyncIterator[GroupEvent]:
        return self

    async def __anext__(self) -> GroupEvent:
        while not self._unread:
            if self._closed:
                raise StopAsyncIteration
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        if self._lost:
            lost = self._lost
            self._lost = 0
            return EventsLost(lost)
        return self._unread.popleft()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        self.close()


class Feed:
    """The watches of one member. `on_leader` is called with a new leader before the watches get the
    event.
    """

    __slots__ = ("_closed", "_watches", "on_leader")

    def __init__(self) -> None:
        self._closed = False
        self._watches: dict[Watch, None] = {}
        self.on_leader: Callable[[str | None], None] | None = None

    @property
    def heard(self) -> bool:
        """True if there are any watches."""
        return bool(self._watches)

    def watch(self, capacity: int) -> Watch:
        """Return a new watch. After `close` it has no events."""
        watch = Watch(self, capacity)
        if self._closed:
            watch.close()
        else:
            self._watches[watch] = None
        return watch

    def push(self, event: GroupEvent) -> None:
        """Pass an event to all watches."""
        if self.on_leader is not None and type(event) is LeaderChanged:
            self.on_leader(event.leader)
        for watch in self._watches:
            watch.push(event)

    def remove(self, watch: Watch) -> None:
        """Remove a watch."""
        self._watches.pop(watch, None)

    def close(self) -> None:
        """End all watches."""
        self._closed = True
        for watch in tuple(self._watches):
            watch.close()
