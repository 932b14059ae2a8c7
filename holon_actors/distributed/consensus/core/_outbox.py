"""Collects the effects of a step, and holds back messages until the disk has what they promise.

A *promise* is a message that others rely on, such as a vote or an acknowledgement of entries. It
may be sent only when the record with that vote or those entries is durable. Otherwise this member
could crash, forget what it has said, and contradict itself.

A *step* is the handling of one event by the core, and its *effects* are the work that it asks for.
The *shell* is the code around this pure core that has the clock, the disk and the network. A
*record* is the changes of one step that have to be stored.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import (
    ChunkToSend,
    ChunkToStore,
    Effects,
    Leadership,
    Record,
    RejectedMessage,
    ShellReply,
)
from holon_actors.distributed.consensus.core.entries import Entry, SnapshotMeta
from holon_actors.distributed.consensus.core.messages import Message


@dataclass(slots=True, eq=False, repr=False)
class Outbox:
    """The effects of the current step. `used` is True if there are any."""

    used: bool = False
    _has_rare_effects: bool = False  # True if there are effects besides messages and replies.
    _messages: list[Message] = field(default_factory=list)
    # This step's messages that wait for the disk.
    promises: list[Message] = field(default_factory=list)
    # Messages of earlier steps, each with the number of the record that it waits for.
    _held: deque[tuple[int, Message]] = field(default_factory=deque)
    _replies: list[ShellReply] = field(default_factory=list)
    _chunks: list[ChunkToSend] = field(default_factory=list)
    _rejected: list[RejectedMessage] = field(default_factory=list)
    _to_store: ChunkToStore | None = None
    _restore: SnapshotMeta | None = None

    def send(self, message: Message) -> None:
        """Send a message at once."""
        self.used = True
        self._messages.append(message)

    def promise(self, message: Message) -> None:
        """Send a message once all changes up to the end of this step are durable."""
        self.used = True
        self.promises.append(message)

    def reply(self, reply: ShellReply) -> None:
        """Reply to a request of the shell."""
        self.used = True
        self._replies.append(reply)

    def reply_all(self, replies: Sequence[ShellReply]) -> None:
        """Reply to several requests of the shell."""
        self.used = True
        self._replies.extend(replies)

    def send_chunk(self, chunk: ChunkToSend) -> None:
        """Have the shell send a chunk of a snapshot."""
        self.used = self._has_rare_effects = True
        self._chunks.append(chunk)

    def store_chunk(self, chunk: ChunkToStore) -> None:
        """Have the shell store a chunk of a snapshot."""
        self.used = self._has_rare_effects = True
        self._to_store = chunk

    def restore(self, meta: SnapshotMeta) -> None:
        """Have the shell restore the state machine from a snapshot."""
        self.used = self._has_rare_effects = True
        self._restore = meta

    def reject(self, message: Message, reason: str) -> None:
        """Report a message that no correct member would have sent."""
        self.used = self._has_rare_effects = True
        self._rejected.append(RejectedMessage(message, reason))

    def release(self, stored: int) -> None:
        """Send the messages that waited for the records up to number `stored`."""
        while self._held and self._held[0][0] <= stored:
            self.used = True
            _, message = self._held.popleft()
            self._messages.append(message)

    def forget(self) -> None:
        """Drop the held messages: their term is over."""
        self.promises.clear()
        self._held.clear()

    def settle(self, number: int, stored: int) -> None:
        """Send this step's promises if the last record, `number`, is durable, or else hold the
        promises back. `stored` is the number of the last durable record. A leader goes on asking a
        member whose disk hangs, so a promise equal to the last one is not held twice.
        """
        if number == stored:
            self._messages.extend(self.promises)
        else:
            held = self._held
            for message in self.promises:
                promise = number, message
                if not held or held[-1] != promise:
                    held.append(promise)
        self.promises.clear()

    def effects(
        self,
        record: Record | None,
        committed: tuple[Entry, ...],
        leadership: Leadership | None = None,
        configuration: Configuration | None = None,
    ) -> Effects:
        """Return the effects of the step. Call `settle` before."""
        messages: tuple[Message, ...] = ()
        replies: tuple[ShellReply, ...] = ()
        if self._messages:
            messages = tuple(self._messages)
            self._messages.clear()
        if self._replies:
            replies = tuple(self._replies)
            self._replies.clear()
        self.used = False
        if not self._has_rare_effects:
            return Effects(
                record, messages, (), committed, replies, None, None, leadership, configuration
            )
        effects = Effects(
            record,
            messages,
            tuple(self._chunks),
            committed,
            replies,
            self._to_store,
            self._restore,
            leadership,
            configuration,
            tuple(self._rejected),
        )
        self._chunks.clear()
        self._rejected.clear()
        self._to_store = self._restore = None
        self._has_rare_effects = False
        return effects
