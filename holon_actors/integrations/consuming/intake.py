"""Decides which of the messages that were read starts next. It has no clock and does no I/O.

A consumer's `Session` adds the messages that it reads from the broker, and asks `Intake.next` for
one to start. A *source* here is one partition or stream. A message is *in flight* from its start
until its end, and meanwhile takes one of the consumer's *slots*, which limit the concurrency. A
message *holds* its key while later messages with that key have to wait for it. The sources take
turns, under these rules:

- Messages with the same key run one after the other. That also holds between a *replay* (a dead
  letter that was given back through a retry topic) and a message of the original topic.
- A busy source leaves the last slot to the sources that have nothing in flight.
- A message that may have crashed its process runs alone, so that another crash identifies it.
- A batch runs one message at a time, so it may have *extra* messages, which take no slot.
- An invalid message that is retried forever may be *parked*: it has no slot during its backoff.
"""

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator
from collections.abc import Set as AbstractSet
from itertools import chain

from holon_actors.integrations.consuming.source import Message

# The limits of the parked messages. Each stays in memory, and is retried twice a minute.
PARKED_MAX = 1_000
PARKED_BYTES_MAX = 64 * 2**20


class _Source:
    """The messages of one partition or stream that have not started.

    Invariant: `behind` has the keys of all messages that are in flight, `ready` or `apart`.
    """

    __slots__ = ("apart", "behind", "count", "halted_by", "in_flight", "ready", "waiting")

    def __init__(self) -> None:
        self.waiting: deque[Message] = deque()  # in order of arrival
        self.ready: deque[Message] = deque()  # These hold their key, and start next.
        # For each key that a message holds, the later messages that wait for it.
        self.behind: dict[bytes, deque[Message]] = {}
        # Messages that wait because another source has a message with their key in flight.
        self.apart: dict[bytes, Message] = {}
        self.count = 0  # the number of messages in the four collections above
        self.in_flight = 0
        # No message of this source starts until these have ended.
        self.halted_by: set[Message] = set()

    def take(self, *, by_key: bool) -> Message | None:
        """Remove and return the next message whose key is free."""
        if self.ready:
            self.count -= 1
            return self.ready.popleft()
        while self.waiting:
            message = self.waiting.popleft()
            key = message.key if by_key else None
            if key in self.behind:
                self.behind[key].append(message)
                continue
            if key is not None:
                self.behind[key] = deque()
            self.count -= 1
            return message
        return None

    def put_back(self, message: Message) -> None:
        """Let a message that was taken be the next one."""
        self.ready.appendleft(message)
        self.count += 1

    def left(self) -> Iterator[Message]:
        """Return all messages that have not started."""
        return chain(self.waiting, self.ready, self.apart.values(), *self.behind.values())

    def free_key(self, key: bytes) -> None:
        """Let the next message with a key start."""
        behind = self.behind[key]
        if behind:
            self.ready.append(behind.popleft())
        else:
            del self.behind[key]


class Intake:
    """The messages that were read, of which at most `slots` run at a time.

    A message *in backoff* waits for its next attempt. It keeps its slot and its key, but does not
    count as running. Otherwise a message that always fails and a message that has to run alone
    would hold each other up.
    """

    def __init__(self, slots: int, *, by_key: bool = True) -> None:
        self._by_key = by_key  # False: messages with the same key may run at the same time
        self._slots = slots
        self._sources: dict[Hashable, _Source] = {}
        self._rotation: deque[Hashable] = deque()  # names of sources; the first is served next
        self._idle_sources = 0  # the number of sources that have nothing in flight
        self._alone: Message | None = None  # the running message that may crash the process
        # The sources of replays. Before the first replay, no message is kept `apart`.
        self._replaying: set[Hashable] = set()
        self.in_flight = 0
        self.in_backoff: set[Message] = set()
        self.extras: set[Message] = set()  # in flight without a slot
        self.parked: set[Message] = set()  # the extras that are in no batch
        self.failing: set[Message] = set()  # These keep their slots, and are retried without end.
        # The messages that hold a key, in two sets: the originals, and then the replays. The index
        # is `Message.is_replay`.
        self._keyed: tuple[set[Message], set[Message]] = set(), set()
        # Messages that have ended but still hold their keys, each with its source.
        self.held: dict[Message, _Source | None] = {}

    def know(self, name: Hashable) -> _Source:
        """Register a source, so that a slot is kept free for it even before it has messages."""
        source = self._sources.get(name)
        if source is None:
            source = self._sources[name] = _Source()
            self._rotation.append(name)
            self._idle_sources += 1
        return source

    def add(self, messages: Iterable[Message]) -> None:
        """Add messages, in their order."""
        for message in messages:
            source = self.know(message.source)
            if message.is_replay:
                self._replaying.add(message.source)
            source.waiting.append(message)
            source.count += 1

    def next(self) -> Message | None:
        """Return a message that starts now, or None if all have to wait."""
        if self._alone is not None or not self.free_slots:
            return None
        for _ in range(len(self._rotation)):
            source = self._sources[self._rotation[0]]
            self._rotation.rotate(-1)
            if source.halted_by or not source.count or not self._has_free_slot(source):
                continue
            message = self._take(source)
            if message is None:
                continue
            if message.may_have_killed and self.in_flight > len(self.in_backoff):
                source.put_back(message)
                return None
            self._start(source, message)
            self._alone = message if message.may_have_killed else None
            return message
        return None

    def _take(self, source: _Source) -> Message | None:
        """Remove and return the next message whose key is free, also among replays."""
        while (message := source.take(by_key=self._by_key)) is not None:
            key = message.key
            # `take` has checked the source's own keys. A replay and an original can still collide.
            # The rivals of a replay are the originals, and those of an original are the replays.
            rivals = self._keyed[not message.is_replay]
            if key is None or not rivals or all(rival.key != key for rival in rivals):
                return message
            source.apart[key] = message
            source.count += 1
        return None

    def _start(self, source: _Source, message: Message) -> None:
        """Count a message as in flight, and note the key that it holds."""
        if not source.in_flight:
            self._idle_sources -= 1
        source.in_flight += 1
        self.in_flight += 1
        if self._by_key and message.key is not None:
            self._keyed[message.is_replay].add(message)

    def _leave(self, message: Message) -> None:
        """Undo the counting of `_start`. The message still holds its key."""
        self.in_flight -= 1
        self.extras.discard(message)
        if self.failing or self.parked:
            self.failing.discard(message)
            self.parked.discard(message)
        source = self._sources.get(message.source)
        if source is not None:
            source.in_flight -= 1
            if not source.in_flight:
                self._idle_sources += 1

    def _leave_key(self, message: Message) -> None:
        """Wake the messages that other sources have kept `apart` for this message's key."""
        self._keyed[message.is_replay].discard(message)
        if message.key is not None and self._replaying:
            for source in self._sources.values():
                if message.key in source.apart:
                    source.ready.appendleft(source.apart.pop(message.key))

    def _has_free_slot(self, source: _Source) -> bool:
        """Return whether a source may take a free slot. The last one is kept for idle sources."""
        if not source.in_flight:
            return True
        reserved = 1 if self._idle_sources else 0
        return self.free_slots > reserved

    @property
    def free_slots(self) -> int:
        """The number of slots that no message has."""
        return self._slots - self.in_flight + len(self.extras)

    def next_extra(self, name: Hashable, suits: Callable[[Message], bool]) -> Message | None:
        """Start and return an extra message for a batch of the source `name`, if one `suits`.

        A consumer with a single slot gets no extras, because a lost batch would repeat messages out
        of their order.
        """
        source = self._sources[name]
        if self._slots == 1 or source.halted_by:
            return None
        message = self._take(source)
        if message is None:
            return None
        if not suits(message):
            source.put_back(message)
            return None
        self._start(source, message)
        self.extras.add(message)
        return message

    def give_slot(self, message: Message, *, has_run: bool) -> bool:
        """Give a slot to a message that leaves its batch or was parked. Return whether it has one.

        Only an extra message lacks a slot. If none is free, the message waits again, ahead of the
        others with its key. A message that `has_run` may take the last slot, which its batch has
        just freed.
        """
        if message not in self.extras:
            return True
        source = self._sources.get(message.source)
        reserved = 1 if self._idle_sources and not has_run else 0
        has_slot = self.free_slots > reserved
        self.extras.remove(message)
        self.parked.discard(message)
        if has_slot:
            return True
        # No slot is free, so the message goes back among those that have not started.
        message.has_started = False
        self._leave(message)
        self._leave_key(message)
        if source is not None:
            source.ready.append(message)
            source.count += 1
        return False

    def park(self, message: Message) -> None:
        """Take away a message's slot until `give_slot`, unless too many are parked.

        A single slot is never taken away, because later messages would overtake this one.
        """
        if self._slots == 1 or len(self.parked) >= PARKED_MAX:
            return
        if sum(parked.size for parked in self.parked) >= PARKED_BYTES_MAX:
            return
        message.was_parked = True
        self.failing.discard(message)
        self.parked.add(message)
        self.extras.add(message)

    def blocker(self) -> Message | None:
        """If no new message can start until a failing one succeeds, return such a message."""
        if len(self.failing) >= self._slots:
            return next(iter(self.failing))
        blocker = None
        for name, source in self._sources.items():
            if source.halted_by:
                blocker = next(iter(source.halted_by))
            elif name not in self._replaying:
                return None
        return blocker

    def end(self, message: Message, *, keeps_key: bool = False) -> None:
        """Record that a message no longer runs. One that `keeps_key` needs `free_key` later."""
        self._leave(message)
        self.set_backoff(message, waits=False)
        self.resume(message)
        self.held[message] = self._sources.get(message.source)  # None if it was removed meanwhile
        if not keeps_key:
            self.free_key(message)

    def free_key(self, message: Message) -> None:
        """Release the key of a message that has ended, for the next message with that key."""
        source = self.held.pop(message)
        self._leave_key(message)
        if source is not None and self._by_key and message.key is not None:
            source.free_key(message.key)

    def is_key_awaited(self, message: Message) -> bool:
        """Return whether a later message waits for the key that an ended message still holds."""
        own_source = self.held.get(message)
        sources = [*self._sources.values()] if self._replaying else filter(None, [own_source])
        return any(other.key == message.key for source in sources for other in source.left())

    def set_backoff(self, message: Message, *, waits: bool = True) -> None:
        """Record whether a message in flight waits for its next attempt."""
        if waits:
            self.in_backoff.add(message)
        else:
            self.in_backoff.discard(message)
        if message is self._alone:
            self._alone = None  # The process has survived the attempt, so others may start.

    def halt(self, message: Message) -> None:
        """Start no more messages of this message's source until the message has ended."""
        if message.source in self._sources:
            self._sources[message.source].halted_by.add(message)

    def resume(self, message: Message) -> None:
        """Undo `halt`."""
        if message.source in self._sources:
            self._sources[message.source].halted_by.discard(message)

    def remove(self, source: Hashable) -> None:
        """Forget a source. Its running messages still have to finish."""
        removed = self._sources.pop(source, None)
        if removed is not None:
            self._rotation.remove(source)
            if not removed.in_flight:
                self._idle_sources -= 1
            for message in removed.left():
                # The source may have counted the attempt in advance, and now has to take that back.
                message.has_started = False

    @property
    def sources(self) -> AbstractSet[Hashable]:
        """All sources that had messages, and were not removed."""
        return self._sources.keys()

    def count(self, source: Hashable) -> int:
        """Return how many messages of a source have not started."""
        state = self._sources.get(source)
        return 0 if state is None else state.count
