"""The asks of one activation, from their arrival to their reply."""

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
from holon_actors.durable.entities.owner.used_ids import reused
from holon_actors.durable.errors import PoisonMessage
from holon_actors.durable.rows import SendId, Stored, UsedId, entity_layouts, keys, pack, unpack
from holon_actors.storage.store import Snapshot

if TYPE_CHECKING:
    from holon_actors.durable.entities.owner.activation import Activation


T = TypeVar("T")

_SHORT_BACKLOG_S = 1.0
_SENDERS_AHEAD_S = 1.0  # of the store's clock

ASKS_MAX = 10_000
_RETRIES_REMEMBERED = 10_000
# The blames of an ask. It has fewer attempts than a stored message, as they follow each other at
# once, on hosts that are still running.
_POISON = 1
_DEAD_LETTER = 2


# Decides when an ask may be handled that comes after stored messages. No I/O, and no clock.
#
# An ask always waits for the sends of its own caller. It waits for other messages only during the
# first second of a backlog, so that a program sees what its other tasks have just sent.


@dataclass(slots=True)
class _WaitingJob(Generic[T]):
    ask: T
    sent_until: float  # infinite until the first read, if the caller does not know it
    first_read: int  # the number of the first read that has all sends of its caller


class HeldAsks(Generic[T]):
    """The asks that wait for the inbox of one entity. `now` is always the local time."""

    def __init__(self) -> None:
        self._held: list[_WaitingJob[T]] = []
        self._reads = 0
        self._backlog_since: float | None = None

    def __bool__(self) -> bool:
        return bool(self._held)

    def is_backlog_long(self, now: float) -> bool:
        """Return whether asks overtake the messages of others."""
        return self._backlog_since is not None and now - self._backlog_since >= _SHORT_BACKLOG_S

    def add(self, ask: T, sent_until: float) -> None:
        """Hold an ask whose caller has sent messages up to this time of the store, or none (0)."""
        self._held.append(_WaitingJob(ask, sent_until, self._reads + 1))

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
        for each in self._held:
            if each.sent_until == inf and each.first_read <= self._reads:
                each.sent_until = read_at + _SENDERS_AHEAD_S
        return self._take(
            lambda each: overtakes and each.first_read <= self._reads and each.sent_until < next_at
        )

    def take(self, is_wanted: Callable[[T], bool]) -> list[T]:
        """Remove some asks, whatever they wait for."""
        return self._take(lambda each: is_wanted(each.ask))

    def _take(self, is_wanted: Callable[[_WaitingJob[T]], bool]) -> list[T]:
        taken: list[_WaitingJob[T]] = []
        kept: list[_WaitingJob[T]] = []
        for each in self._held:
            (taken if is_wanted(each) else kept).append(each)
        self._held = kept
        return [each.ask for each in taken]


def _first_reply(ask: AskEntity, used: UsedId) -> Reply:
    """Return the reply to an ask whose id has been used."""
    if not used.is_for(ask.digest, ask.wire_digest):
        return failed(reused(ask.id or ""))
    if used.reply is None:
        return failed(reused(ask.id or "", "a send, which has no reply"))
    return Reply("ok", used.reply)


@dataclass(slots=True, eq=False)
class Turn(DeadLetterSuppression):
    """An ask that waits."""

    ask: AskEntity
    deadline: float | None  # by the local clock
    waiting: list[asyncio.Future[Reply]]
    is_for_turn: bool  # a turn on this host waits for it
    number: int = 0  # in the mailbox
    id_key: bytes | None = None  # the row that shows whether it was applied, if it may have been
    lookup: asyncio.Future[Snapshot] | None = None

    def __repr__(self) -> str:
        return f"Turn({self.ask.type}, {self.ask.key!r})"


class Asks:
    """The asks without a reply. Each is held for the inbox, in the mailbox, or being committed."""

    def __init__(self, activation: Activation) -> None:
        self.by_token: dict[bytes, Turn] = {}
        self.held = HeldAsks[Turn]()
        self.holds_all = False  # for the messages that the activation has found
        self.last_admitted = 0
        self.last_taken = 0
        self._activation = activation
        self._host = activation.host
        self._retried: dict[bytes, int] = {}  # the last attempt of asks that had several

    # --- arrival ---

    def add(self, ask: AskEntity) -> asyncio.Future[Reply]:
        """Take an attempt of an ask."""
        future: asyncio.Future[Reply] = self._host.connection.loop.create_future()
        if (known := self.by_token.get(ask.token)) is not None:
            known.waiting.append(future)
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
        activation = self._activation
        activation.used_at = now = self._host.touch(activation)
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
            wanted = [turn.id_key]
            if ask.crashes >= CRASHES_TO_ISOLATE:
                wanted.append(entity_layouts.blames_of_ask(ask.token))
            turn.lookup = self._host.reads.read(*map(keys.only, wanted))
        turn.number = self.last_admitted = self.last_admitted + 1
        self._activation.tell(turn)

    # --- the turn ---

    def take(self, turn: Turn) -> Awaitable[None] | None:
        """Handle an ask, without a task if nothing has to be waited for."""
        activation = self._activation
        turns = activation.turns
        self.last_taken = turn.number
        is_ready = turn.lookup is None or turn.lookup.done()
        is_ready = is_ready and not self._host.time_slice.is_over()
        is_usual = not turn.ask.crashes and turn.ask.version <= activation.kind.version
        if turns.is_async or not turns.is_started or not is_ready or not is_usual:
            return self._take_later(turn)
        return None if self._settle_without_turn(turn) else self._run(turn)

    async def _take_later(self, turn: Turn) -> None:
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
        """Reply to an ask that must not run, and return whether it is one."""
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
        if turn.waiting[-1].done() and all(each.done() for each in turn.waiting):
            return True
        if turn.deadline is None:
            return False
        # An attempt may be delayed until the row of an earlier one has expired.
        if turn.lookup is not None and turn.lookup.result().now >= keys.time_of(turn.ask.token[1:]):
            return True
        return turn.deadline <= self._host.connection.local_time()

    async def _run_alone(self, turn: Turn) -> None:
        """Handle an ask that was in flight during crashes."""
        assert turn.lookup is not None
        activation = self._activation
        ask = turn.ask
        key = entity_layouts.blames_of_ask(ask.token)
        rows = turn.lookup.result().rows[1]
        blames = unpack(rows[0].value)[0] if rows else 0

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
            activation.add_dead_letter("ask", stored, error, ask.crashes)
        self._reply(turn, failed(error))

    async def _start_and_run(self, turn: Turn) -> None:
        activation = self._activation
        if not activation.turns.is_started and (error := await activation.start()) is not None:
            self._reply(turn, failed(error))
        elif (rest := self._run(turn)) is not None:
            await rest

    def _run(self, turn: Turn) -> Awaitable[None] | None:
        activation = self._activation
        load = partial(load_ask, turn.ask.data, activation.kind.cls)
        if (tracer := self._host.system._tracer) is None:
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
        ask = turn.ask
        activation = self._activation
        used = UsedId(ask.digest, handled.reply, ask.job, wire_digest=ask.wire_digest)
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
        self._activation.commits.after_commit(partial(self.send_reply, turn, reply))

    def send_reply(self, turn: Turn, reply: Reply, is_owner: bool = True) -> None:
        """Reply to all attempts of an ask."""
        self.by_token.pop(turn.ask.token, None)
        for future in turn.waiting:
            if not future.done():
                future.set_result(reply if is_owner else MOVED)
