"""The asks of one activation, from their arrival to their reply.

An ask that has to come after stored messages is first *held* (`HeldAsks`). It is then *admitted* to
the mailbox of the entity's actor, *taken* from there for its turn, and answered once that turn is
committed.

A caller may make several attempts of one ask. So an applied ask leaves a row with its reply, and an
ask that may be a repetition looks that row up before it runs.

A *turn* is an entity's handling of one message, which is committed as a whole or not at all. An
*activation* is one period in which a host has the entity in memory. *Stored messages* are those
that callers have sent to the entity's inbox, without waiting for a reply. The reply "moved" makes
the caller look up the entity's owner again, for another attempt.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Generic, TypeVar

from holon_actors.actors import MailboxFull
from holon_actors.actors.kernel.message import DeadLetterSuppression
from holon_actors.durable.claiming import CRASHES_TO_ISOLATE
from holon_actors.durable.entities.effects import asking_entity
from holon_actors.durable.entities.json_messages import load_ask
from holon_actors.durable.entities.messages import MOVED, AskEntity, Reply, failed
from holon_actors.durable.entities.owner.turn_spans import TurnSpan
from holon_actors.durable.entities.owner.turns import Handled, TurnOutcome
from holon_actors.durable.entities.owner.used_ids import explain_missing_reply, reused
from holon_actors.durable.errors import PoisonMessage
from holon_actors.durable.rows import (
    FULL_WRITE_BYTES,
    Seeds,
    SendId,
    Stored,
    UsedId,
    entity_layouts,
    keys,
    pack,
    unpack,
)
from holon_actors.storage.store import Snapshot

if TYPE_CHECKING:
    from holon_actors.durable.entities.owner.activation import Activation


T = TypeVar("T")

# For this long, a backlog of stored messages holds up the asks of all callers.
_SHORT_BACKLOG_S = 1.0
# How far the clock of a sender is assumed to be ahead of the store's clock at most.
_SENDERS_AHEAD_S = 1.0

ASKS_MAX = 10_000
_RETRIES_REMEMBERED = 10_000
# A *blame* is a crash of a host during which an ask has run alone; see `CrashGuard`. An ask with
# this many blames is rejected. It gets fewer tries than a stored message, because its attempts
# follow each other at once, on hosts that are still running.
_POISON = 1
# Stored in place of the number of blames once the ask is a dead letter, so that it gets only one.
_DEAD_LETTER = 2


@dataclass(slots=True)
class _HeldAsk(Generic[T]):
    ask: T
    # The time of the caller's last send. If the caller does not know it, it is infinite until the
    # next read of the inbox.
    sent_until: float
    # The number of the first read of the inbox that starts after the ask has arrived. That read
    # sees all sends of the caller.
    first_read: int


class HeldAsks(Generic[T]):
    """Decides when an ask may be handled that comes after stored messages.

    An ask always waits for the sends of its own caller. It waits for other messages only during the
    first second of a backlog, so that a program sees what its other tasks have just sent.

    The class does no I/O and reads no clock. `now` is always the local time.
    """

    def __init__(self) -> None:
        self._held: list[_HeldAsk[T]] = []
        # The number of reads of the inbox that have started.
        self._reads = 0
        # When the current run of reads started, or None if the last read left nothing to handle.
        self._backlog_since: float | None = None

    def __bool__(self) -> bool:
        return bool(self._held)

    def is_backlog_long(self, now: float) -> bool:
        """Return whether asks overtake the messages of others."""
        return self._backlog_since is not None and now - self._backlog_since >= _SHORT_BACKLOG_S

    def add(self, ask: T, sent_until: float) -> None:
        """Hold an ask whose caller has sent messages up to this time of the store, or none (0)."""
        self._held.append(_HeldAsk(ask, sent_until, self._reads + 1))

    def start_read(self, now: float) -> None:
        """Note that a read of the inbox starts."""
        self._reads += 1
        if self._backlog_since is None:
            self._backlog_since = now

    def take_ready(self, read_at: float, next_at: float, now: float, *, has_more: bool) -> list[T]:
        """Remove the asks that may be handled, after the messages of a read at the store's time
        `read_at`. The next message that could be handled was sent at `next_at`, or later.
        """
        overtakes = not has_more or self.is_backlog_long(now)
        if not has_more:
            self._backlog_since = None
        for held in self._held:
            if held.sent_until == inf and held.first_read <= self._reads:
                held.sent_until = read_at + _SENDERS_AHEAD_S
        return self._take(
            lambda held: overtakes and held.first_read <= self._reads and held.sent_until < next_at
        )

    def take(self, is_wanted: Callable[[T], bool]) -> list[T]:
        """Remove some asks, whatever they wait for."""
        return self._take(lambda held: is_wanted(held.ask))

    def _take(self, is_wanted: Callable[[_HeldAsk[T]], bool]) -> list[T]:
        taken: list[_HeldAsk[T]] = []
        remaining: list[_HeldAsk[T]] = []
        for held in self._held:
            if is_wanted(held):
                taken.append(held)
            else:
                remaining.append(held)
        self._held = remaining
        return [held.ask for held in taken]


def _first_reply(ask: AskEntity, used: UsedId) -> Reply:
    """Return the reply to an ask whose id has been used."""
    if not used.is_for(ask.digest, ask.wire_digest, ask.request_digest):
        return failed(reused(ask.id or ""))
    if used.reply is None:
        return failed(explain_missing_reply(ask.id or "", used))
    return Reply("ok", used.reply)


@dataclass(slots=True, eq=False)
class Turn(DeadLetterSuppression):
    """An ask that waits for its turn or for its reply."""

    ask: AskEntity
    deadline: float | None  # by the local clock
    # One future for each attempt that waits for the reply.
    waiting: list[asyncio.Future[Reply]]
    # Whether the caller is a turn of another entity on this host.
    is_for_turn: bool
    # The position in the order in which asks were admitted to the mailbox.
    number: int = 0
    # If the ask may have been applied before: the key of the row that would show so.
    id_key: bytes | None = None
    # The read of that row, and after repeated crashes also of the row with the ask's blames.
    lookup: asyncio.Future[Snapshot] | None = None

    def __repr__(self) -> str:
        return f"Turn({self.ask.type}, {self.ask.key!r})"


class Asks:
    """The asks that have no reply yet. Each is held, in the mailbox, or being committed."""

    def __init__(self, activation: Activation) -> None:
        self.by_token: dict[bytes, Turn] = {}
        self.held = HeldAsks[Turn]()
        # True while every ask has to wait for the messages that were stored before the activation.
        self.holds_all = False
        self.last_admitted = 0  # the `Turn.number` of the last ask that entered the mailbox
        self.last_taken = 0  # the `Turn.number` of the last ask that left the mailbox
        self._activation = activation
        self._host = activation.host
        # By token: the number of the latest attempt, for the asks that had several.
        self._retried: dict[bytes, int] = {}

    # --- arrival ---

    def add(self, ask: AskEntity) -> asyncio.Future[Reply]:
        """Take an attempt of an ask."""
        future: asyncio.Future[Reply] = self._host.connection.loop.create_future()
        turn = self.by_token.get(ask.token)
        if turn is not None:
            turn.waiting.append(future)
        elif self._activation.is_closing or ask.attempt < self._retried.get(ask.token, 0):
            future.set_result(MOVED)
            return future
        elif len(self.by_token) >= ASKS_MAX:
            future.set_result(failed(MailboxFull(self._activation.name, ASKS_MAX)))
        else:
            self._enqueue(ask, future)
        if ask.attempt > self._retried.get(ask.token, 0):
            self._retried[ask.token] = ask.attempt
            if len(self._retried) > _RETRIES_REMEMBERED:
                del self._retried[next(iter(self._retried))]
        return future

    def _enqueue(self, ask: AskEntity, future: asyncio.Future[Reply]) -> None:
        """Hold a new ask if it has to wait for stored messages, and else admit it."""
        activation = self._activation
        activation.used_at = now = self._host.active.touch(activation)
        deadline = None if ask.timeout_s is None else now + ask.timeout_s
        turn = Turn(ask, deadline, [future], asking_entity() is not None)
        self.by_token[ask.token] = turn
        if ask.after_sends or self.holds_all:
            sent_until = ask.sent_until if ask.after_sends else 0.0
            if sent_until != 0 or not self.held.is_backlog_long(now):
                self.held.add(turn, inf if sent_until is None else sent_until)
                activation.inbox.check_soon()
                return
        self.admit(turn)

    def admit(self, turn: Turn) -> None:
        """Put an ask into the mailbox."""
        ask = turn.ask
        if ask.id is not None or ask.attempt:
            turn.id_key = ask.token if ask.id is None else self._activation.name.id_key(ask.id)
            row_keys = [turn.id_key]
            if ask.crashes >= CRASHES_TO_ISOLATE:
                row_keys.append(entity_layouts.blames_of_ask(ask.token))
            turn.lookup = self._host.reads.read(*map(keys.only, row_keys))
        turn.number = self.last_admitted = self.last_admitted + 1
        self._activation.tell(turn)

    # --- the turn ---

    def take(self, turn: Turn) -> Awaitable[None] | None:
        """Handle an ask, without a task if nothing has to be waited for."""
        activation = self._activation
        turns = activation.turns
        self.last_taken = turn.number
        is_ready = turn.lookup is None or turn.lookup.done()
        is_ready = is_ready and not self._host.runner.time_slice.is_over()
        is_ready = is_ready and activation.buffer.unwritten_bytes < FULL_WRITE_BYTES
        is_usual = not turn.ask.crashes and turn.ask.version <= activation.kind.version
        if turns.is_async or not turns.is_started or not is_ready or not is_usual:
            return self._take_later(turn)
        if self._settle_without_turn(turn):
            return None
        return self._run(turn)

    async def _take_later(self, turn: Turn) -> None:
        """Wait for all that the turn of an ask needs, and then handle the ask."""
        activation = self._activation
        if turn.lookup is not None:
            await turn.lookup
        await activation.moves_to_version(turn.ask.version)
        if not await activation.ready_for_turn() or self._settle_without_turn(turn):
            return
        if turn.ask.crashes < CRASHES_TO_ISOLATE:
            await self._start_and_run(turn)
        else:
            await self._run_alone(turn)

    def _settle_without_turn(self, turn: Turn) -> bool:
        """Reply to an ask that has moved, is abandoned or was applied before. Returns whether it
        has replied.
        """
        activation = self._activation
        is_moved = activation.is_closing and activation.must_move(turn)
        if is_moved or activation.commits.is_fenced or self._is_abandoned(turn):
            self.send_reply(turn, MOVED)
            return True
        if turn.id_key is None or turn.lookup is None:
            return False
        activation.used_ids.forget_before(turn.number)
        used = activation.used_ids.find(turn.id_key, turn.lookup.result().rows[0])
        if used is not None:
            self._reply(turn, _first_reply(turn.ask, used))
        return used is not None

    def _is_abandoned(self, turn: Turn) -> bool:
        """Return whether the caller has stopped waiting."""
        if turn.waiting[-1].done() and all(attempt.done() for attempt in turn.waiting):
            return True
        if turn.deadline is None:
            return False
        # An attempt may be delayed until the row that recorded an earlier one has expired. It must
        # not run then, or the ask could be applied twice. The token holds the time of that expiry.
        if turn.lookup is not None:
            expires_at = keys.time_of(turn.ask.token[1:])
            if turn.lookup.result().now >= expires_at:
                return True
        return turn.deadline <= self._host.connection.local_time()

    async def _run_alone(self, turn: Turn) -> None:
        """Handle an ask that was in flight during crashes."""
        assert turn.lookup is not None
        activation = self._activation
        ask = turn.ask
        key = entity_layouts.blames_of_ask(ask.token)
        _, blame_rows = turn.lookup.result().rows
        blames = unpack(blame_rows[0].value)[0] if blame_rows else 0

        def blame(number: int) -> None:
            activation.buffer.put(key, pack(number) if number else None)

        if blames < _POISON:
            async with activation.crash_guard.alone(blames, blame):
                if not self._settle_without_turn(turn):
                    await self._start_and_run(turn)
            return
        error = PoisonMessage(ask.type, ask.key, "ask", ask.crashes)
        if blames < _DEAD_LETTER:
            blame(_DEAD_LETTER)
            given_id = None if ask.id is None else [*SendId(ask.id, ask.digest, ask.job, None)]
            sender = None if ask.sender is None else [*ask.sender]
            now = self._host.connection.now()
            stored = Stored(
                ask.data, now, sender, None, given_id, ask.version, ask.trace, ask.wire_digest
            )
            stored.request_digest = ask.request_digest
            activation.give_up_ask(stored, error, ask.crashes)
        self._reply(turn, failed(error))

    async def _start_and_run(self, turn: Turn) -> None:
        activation = self._activation
        if not activation.turns.is_started:
            error = await activation.start()
            if error is not None:
                self._reply(turn, failed(error))
                return
        rest = self._run(turn)
        if rest is not None:
            await rest

    def _run(self, turn: Turn) -> Awaitable[None] | None:
        """Call the handler. Returns what is left to await, or None if the turn has ended."""
        activation = self._activation
        load = partial(load_ask, turn.ask.data, activation.kind.cls)
        if turn.ask.job and turn.ask.id and not turn.ask.wire_digest:  # The id is a step's key.
            activation.turns.next_seeds = Seeds(turn.ask.id.encode())
        tracer = self._host.system._tracer
        if tracer is None:
            outcome = activation.turns.handle(load, turn.ask.sender, has_caller=True)
        else:
            span = TurnSpan(tracer, activation.name, "ask", turn.ask.trace)
            outcome = span.handle(activation.turns, load, turn.ask.sender)
        if type(outcome) is Handled:
            self._conclude(turn, outcome)
            return None
        if isinstance(outcome, Exception) and not activation.is_unreadable(load, outcome):
            self._fail(turn, outcome)
            return None
        return self._conclude_later(turn, load, outcome)

    async def _conclude_later(
        self, turn: Turn, load: partial[object], outcome: TurnOutcome | Awaitable[TurnOutcome]
    ) -> None:
        activation = self._activation
        result = outcome if isinstance(outcome, TurnOutcome) else await activation.finish(outcome)
        if isinstance(result, Handled):
            self._conclude(turn, result)
        elif await activation.moves_to_other_code(load, result):
            self.send_reply(turn, MOVED)
        else:
            self._fail(turn, result)

    # --- the reply ---

    def _fail(self, turn: Turn, error: Exception) -> None:
        self._host.counts[turn.ask.type, "failed"] += 1
        self._reply(turn, failed(error))

    def _conclude(self, turn: Turn, handled: Handled) -> None:
        """Put a successful turn into the write buffer, and reply once it is committed."""
        ask = turn.ask
        activation = self._activation
        used = UsedId(ask.digest, handled.reply, ask.job, wire_digest=ask.wire_digest)
        used.request_digest = ask.request_digest
        is_changed = activation.apply(handled)
        if ask.id is not None and turn.id_key is not None:
            activation.use_id(turn.id_key, used)
        elif is_changed:
            activation.buffer.put(ask.token, used.packed())
        reply = Reply("ok", handled.reply)
        if handled.effects.jobs:
            outbox = activation.buffer.submitted
            activation.commits.after_commit(partial(self._start_jobs, turn, reply, outbox))
        else:
            self._reply(turn, reply)

    def _start_jobs(self, turn: Turn, reply: Reply, outbox: list[bytes], is_owner: bool) -> None:
        """Reply once the jobs of a turn exist, as the caller may use their ids at once."""

        async def start() -> None:
            try:
                await self._host.poller.start_jobs(outbox)
            finally:
                self.send_reply(turn, reply)

        if is_owner:
            self._host.tasks.spawn(start())
        else:
            self.send_reply(turn, MOVED)

    def _reply(self, turn: Turn, reply: Reply) -> None:
        """Reply once all turns so far are committed."""
        self._activation.commits.after_commit(partial(self.send_reply, turn, reply))

    def send_reply(self, turn: Turn, reply: Reply, is_owner: bool = True) -> None:
        """Reply to all attempts of an ask."""
        self.by_token.pop(turn.ask.token, None)
        for future in turn.waiting:
            if not future.done():
                future.set_result(reply if is_owner else MOVED)
