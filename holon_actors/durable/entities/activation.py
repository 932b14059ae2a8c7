"""An entity in the memory of its owner. Its actor takes one ask, or one check of the inbox, at a
time.

A turn changes the write buffer at once, and its reply waits in `Commits`. So a plain handler
continues with the next message while a commit is in flight.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors import Actor, ActorRef, MailboxFull
from holon_actors.actors.kernel.message import DeadLetterSuppression
from holon_actors.durable.entities.commits import Commits
from holon_actors.durable.entities.inbox import CheckInbox, Inbox
from holon_actors.durable.entities.json_messages import load_ask
from holon_actors.durable.entities.messages import MOVED, AskEntity, Reply, failed
from holon_actors.durable.entities.states import EntityType, Loaded
from holon_actors.durable.entities.turns import Handled, Outcome, Turns
from holon_actors.durable.entities.write_buffer import WriteBuffer
from holon_actors.durable.rows import UsedId, id_rows, keys
from holon_actors.serving.errors import KeyReused
from holon_actors.storage.store import Snapshot

if TYPE_CHECKING:
    from holon_actors.durable.entities.host import EntityHost

__all__ = ["Activation", "EntityActor", "reused"]

ASKS_MAX = 10_000
_RETRIES_REMEMBERED = 10_000


def reused(message_id: str, use: str = "another message") -> KeyReused:
    """Return the error for an id that belongs to another message."""
    error = KeyReused(message_id)
    error.args = (f"the id {message_id!r} was used for {use}",)
    return error


def _first_reply(ask: AskEntity, used: UsedId) -> Reply:
    """Return the reply to an ask whose id has been used."""
    if used.digest != ask.digest:
        return failed(reused(ask.id or ""))
    if used.reply is None:
        return failed(reused(ask.id or "", "a send, which has no reply"))
    return Reply("ok", used.reply)


@dataclass(slots=True, eq=False)
class Turn(DeadLetterSuppression):
    """An ask in the mailbox."""

    ask: AskEntity
    number: int
    deadline: float | None  # by the local clock
    waiting: list[asyncio.Future[Reply]]
    id_key: bytes | None  # the row that shows whether it was applied before, if it may have been
    lookup: asyncio.Future[Snapshot] | None

    def __repr__(self) -> str:
        return f"Turn({self.ask.type}, {self.ask.key!r})"


class Passivate(DeadLetterSuppression):
    """Release the entity."""


class Activation:
    """One period in which an entity host owns an entity."""

    def __init__(
        self, host: EntityHost, kind: EntityType, buffer: WriteBuffer, loaded: Loaded
    ) -> None:
        self.host = host
        self.kind = kind
        self.buffer = buffer
        self.name = buffer.name
        self.number = buffer.head.activation
        self.commits = Commits(host, buffer, self.drop)
        self.turns = Turns(host, kind, self.name, loaded, self.commits.durable)
        self.inbox = Inbox(self)
        self.actor: ActorRef[Any] | None = None
        self.used_at = host.connection.local_time()
        self.is_closing = False
        self.closed: asyncio.Future[None] = host.connection.loop.create_future()
        self._asks: dict[bytes, Turn] = {}  # without a reply yet, by token
        self._ask_count = 0
        self._follow_inbox = 0  # the asks up to this number came before the last check of the inbox
        self._retried: dict[bytes, int] = {}  # the last attempt of asks that had several
        # The ids of turns that a lookup may have missed: each until its write is committed and the
        # asks that had arrived by then are handled.
        self._ids: dict[bytes, UsedId] = {}
        self._committed_ids: deque[tuple[int, bytes]] = deque()

    @property
    def has_asks(self) -> bool:
        """True while an ask waits for its reply."""
        return bool(self._asks)

    @property
    def is_busy(self) -> bool:
        """True while something waits for the entity."""
        return self.has_asks or self.inbox.is_busy

    @property
    def is_used(self) -> bool:
        """False until an ask, a stored message or a reminder has come."""
        return self._ask_count > 0 or self.inbox.is_busy or self.turns.is_started

    def tell(self, message: object) -> None:
        """Put a message into the mailbox."""
        assert self.actor is not None
        self.actor.tell(message)

    # --- asks ---

    def ask(self, ask: AskEntity) -> asyncio.Future[Reply]:
        """Take an attempt of an ask."""
        future: asyncio.Future[Reply] = self.host.connection.loop.create_future()
        if (known := self._asks.get(ask.token)) is not None:
            known.waiting.append(future)
        elif self.is_closing or ask.attempt < self._retried.get(ask.token, 0):
            future.set_result(MOVED)
            return future
        elif len(self._asks) >= ASKS_MAX:
            future.set_result(failed(MailboxFull(self.name, ASKS_MAX)))
        else:
            self._enqueue(ask, future)
        if ask.attempt > self._retried.get(ask.token, 0):
            self._retried[ask.token] = ask.attempt
            if len(self._retried) > _RETRIES_REMEMBERED:
                del self._retried[next(iter(self._retried))]
        return future

    def _enqueue(self, ask: AskEntity, future: asyncio.Future[Reply]) -> None:
        self.used_at = now = self.host.touch(self)
        id_key = self.name.id_key(ask.id) if ask.id is not None else None
        id_key = id_key or (ask.token if ask.attempt else None)
        lookup = None if id_key is None else self.host.reads.read(keys.only(id_key))
        self._ask_count += 1
        deadline = None if ask.timeout_s is None else now + ask.timeout_s
        turn = self._asks[ask.token] = Turn(
            ask, self._ask_count, deadline, [future], id_key, lookup
        )
        self.tell(turn)

    def take(self, turn: Turn) -> Awaitable[None] | None:
        """Handle an ask, without a task if nothing has to be waited for."""
        turns = self.turns
        is_ready = turn.lookup is None or turn.lookup.done()
        is_ready = is_ready and not self.host.time_slice.is_over()
        if turns.is_async or not turns.is_started or self._needs_inbox(turn) or not is_ready:
            return self._take_later(turn)
        return self._handle(turn)

    def _needs_inbox(self, turn: Turn) -> bool:
        return turn.ask.after_sends and turn.number > self._follow_inbox

    async def _take_later(self, turn: Turn) -> None:
        if turn.lookup is not None:
            await turn.lookup
        if self._needs_inbox(turn):
            self._follow_inbox = self._ask_count
            await self.inbox.handle_all()
        if not await self.ready_for_turn():
            return
        needs_start = not self.turns.is_started and self._earlier_use(turn) is None
        if needs_start and (error := await self.turns.start()) is not None:
            self._reply(turn, failed(error))
        elif (rest := self._handle(turn)) is not None:
            await rest

    async def ready_for_turn(self) -> bool:
        """Wait until the next turn may start. Returns False if the entity is lost."""
        if self.turns.is_async and not await self.commits.durable():
            return False
        await self.host.time_slice.wait()
        return not self.commits.is_fenced

    def _handle(self, turn: Turn) -> Awaitable[None] | None:
        ask = turn.ask
        if self.commits.is_fenced or self._is_abandoned(turn):
            self._send_reply(turn, MOVED, is_owner=False)
            return None
        if (used := self._earlier_use(turn)) is not None:
            self._reply(turn, _first_reply(ask, used))
            return None
        outcome = self.turns.handle(
            partial(load_ask, ask.data, self.kind.cls), ask.sender, has_caller=True
        )
        if isinstance(outcome, Outcome):
            self._conclude(turn, outcome)
            return None
        return self._conclude_later(turn, outcome)

    def _is_abandoned(self, turn: Turn) -> bool:
        """Return whether the caller has stopped waiting."""
        if turn.waiting[-1].done() and all(each.done() for each in turn.waiting):
            return True
        if turn.deadline is None:
            return False
        # An attempt may be delayed until the row of an earlier one has expired.
        if turn.lookup is not None and turn.lookup.result().now >= keys.time_of(turn.ask.token[1:]):
            return True
        return turn.deadline <= self.host.connection.local_time()

    def _earlier_use(self, turn: Turn) -> UsedId | None:
        while self._committed_ids and self._committed_ids[0][0] < turn.number:
            self._ids.pop(self._committed_ids.popleft()[1], None)
        if turn.id_key is None or turn.lookup is None:
            return None
        rows = turn.lookup.result().rows[0]
        return UsedId.of(rows[0].value) if rows else self._ids.get(turn.id_key)

    async def _conclude_later(self, turn: Turn, outcome: Awaitable[Outcome]) -> None:
        self._conclude(turn, await outcome)

    def _conclude(self, turn: Turn, outcome: Outcome) -> None:
        ask = turn.ask
        host = self.host
        if isinstance(outcome, Exception):
            host.counts[self.name.type, "failed"] += 1
            self._reply(turn, failed(outcome))
            return
        used = UsedId(ask.digest, outcome.reply, ask.job)
        is_changed = self.apply(outcome)
        if ask.id is not None and turn.id_key is not None:
            for row in id_rows(turn.id_key, used, host.connection.in_seconds(host.retention_s)):
                self.buffer.put(*row)
            self._ids[turn.id_key] = used
            self.commits.after_commit(partial(self._id_committed, turn.id_key))
        elif is_changed:
            self.buffer.put(ask.token, used.packed())
        reply = Reply("ok", outcome.reply)
        if outcome.effects.jobs:
            self.commits.after_commit(partial(self._start_jobs, turn, reply, self.buffer.submitted))
        else:
            self._reply(turn, reply)

    def _start_jobs(self, turn: Turn, reply: Reply, outbox: list[bytes], is_owner: bool) -> None:
        """Reply once the jobs of a turn exist, as the caller may use their ids at once."""

        async def start() -> None:
            try:
                await self.host.poller.start_jobs(outbox)
            finally:
                self._send_reply(turn, reply, is_owner=True)

        if is_owner:
            self.host.tasks.spawn(start())
        else:
            self._send_reply(turn, MOVED, is_owner=False)

    def _id_committed(self, key: bytes, is_owner: bool) -> None:
        self._committed_ids.append((self._ask_count, key))

    def apply(self, handled: Handled) -> bool:
        """Put the changes of a turn into the write buffer. Returns whether there are any."""
        effects = handled.effects
        buffer = self.buffer
        connection = self.host.connection
        self.host.counts[self.name.type, "ok"] += 1
        if handled.state is None and not effects:
            return False
        if handled.state is not None or buffer.head.version != self.kind.version:
            buffer.set_state(self.turns.state, self.kind.version)
        if effects:
            buffer.apply(effects, connection.now(), connection.due_in(0))
        return True

    def _reply(self, turn: Turn, reply: Reply) -> None:
        self.commits.after_commit(lambda is_owner: self._send_reply(turn, reply, is_owner=is_owner))

    def _send_reply(self, turn: Turn, reply: Reply, *, is_owner: bool) -> None:
        self._asks.pop(turn.ask.token, None)
        for future in turn.waiting:
            if not future.done():
                future.set_result(reply if is_owner else MOVED)

    # --- passivation ---

    def passivate(self) -> None:
        """Release the entity after the turns that wait now."""
        if not self.is_closing:
            self.is_closing = True
            self.tell(Passivate())

    async def release(self) -> None:
        """Call `stopped`, and release the entity."""
        replied: asyncio.Future[bool] = self.host.connection.loop.create_future()
        if self._asks:
            self.commits.after_commit(replied.set_result)
            await asyncio.shield(replied)
        if await self.commits.durable():
            await self.turns.stop()
            self.buffer.own(None)
            await self.commits.durable()
        self.drop()

    def drop(self) -> None:
        """Forget the entity without another write. Its callers look up the owner again."""
        if self.closed.done():
            return
        self.is_closing = True
        self.closed.set_result(None)
        self.host.forget(self)
        self.commits.fence()
        for turn in tuple(self._asks.values()):
            self._send_reply(turn, MOVED, is_owner=False)
        if self.actor is not None:
            self.actor.stop()


class EntityActor(Actor):
    """Runs the turns of one activation."""

    def __init__(self, activation: Activation) -> None:
        self._activation = activation

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        """Handle an ask, the stored messages that are due, or the passivation."""
        activation = self._activation
        if type(message) is Turn:
            return activation.take(message)
        if isinstance(message, CheckInbox):
            return activation.inbox.handle_some()
        if isinstance(message, Passivate):
            return activation.release()
        return self.unhandled(message)

    def restarting(self, error: BaseException, message: Any) -> None:
        """Drop the activation: the next message activates the entity from the store."""
        self._activation.drop()

    def stopped(self) -> None:
        """Drop the activation, also if the actor was stopped from outside."""
        self._activation.drop()
