"""Receives the requests of clients and passes them to the core.

A request to an idle member goes to the core at once. While other calls wait, the commands and reads
of one iteration of the event loop are collected, and `flush` passes them on at its end. Entries are
decoded here before they are proposed, so that no unreadable entry gets into the log.

The *core* is the pure Raft algorithm (`core/`). It counts time in *ticks*. A read by *lease* relies
on the leader's recent heartbeats instead of sending new ones. The *group's time* is a clock that
all members share through the log.
"""

from collections.abc import Callable
from typing import Any

from holon_transports import CodecError

from holon_actors.actors.kernel.reply import DeferredReply
from holon_actors.distributed.consensus.apply import entry_codec
from holon_actors.distributed.consensus.apply.outcomes import (
    EXPIRED,
    UNREADABLE,
    CommandOutcome,
    Refusal,
)
from holon_actors.distributed.consensus.core import inputs
from holon_actors.distributed.consensus.core.reasons import NOT_LEADER
from holon_actors.distributed.consensus.member.calls import (
    LogCall,
    MakeReply,
    MemberCall,
    ReadCall,
    WaitingCall,
)
from holon_actors.distributed.consensus.member.member_state import MemberState
from holon_actors.distributed.consensus.member.pending_calls import PendingCalls
from holon_actors.distributed.consensus.member.tick_counter import TickCounter
from holon_actors.distributed.consensus.wire import requests
from holon_actors.distributed.consensus.wire.requests import objection_to

_TICK = inputs.Tick()


class RequestHandler:
    """Handles the requests of one member.

    `step` passes an event to the core. `clock` is the member's clock. `flush_soon` schedules a call
    of `flush`. `request` is the number before that of the first request.
    """

    def __init__(
        self,
        member_state: MemberState,
        calls: PendingCalls[MemberCall],
        step: Callable[[inputs.Event], None],
        clock: Callable[[], float],
        flush_soon: Callable[[], None],
        request: int,
    ) -> None:
        self._member_state = member_state
        self._calls = calls
        self._step = step
        self._clock = clock
        self._flush_soon = flush_soon
        self._request = request
        self._proposals: list[tuple[int, bytes]] = []
        # The collected reads, by whether a lease is enough for them.
        self._reads: dict[bool, ReadCall] = {}
        self._flushing = False  # a call of `flush` is scheduled
        self._read_entry = entry_codec.EntryReader().read
        # The last proposal of `tell_time`. No other is made until it is over.
        self._clock_call: _ClockCall | None = None
        self._ticks = TickCounter(member_state.settings.tick_s, clock())
        self._handlers: dict[type, Callable[[Any, DeferredReply], None]] = {
            requests.Submit: self._submit,
            requests.Reads: self._read,
            requests.WaitingRead: self._wait,
            requests.OpenSession: self._open,
            requests.CloseSession: self._close,
            requests.ChangeMembers: self._change,
            requests.HandOver: self._hand_over,
            requests.ReadLog: self._read_log,
        }

    def take(self, request: Any, reply: DeferredReply) -> None:
        """Handle a request. It always gets a reply; an invalid request fails with `CodecError`."""
        objection = objection_to(request)
        if objection is None:
            self._handlers[type(request)](request, reply)
        else:
            reply.fail(CodecError(f"{type(request).__name__}: {objection}"))

    @property
    def kinds(self) -> tuple[type, ...]:
        """The classes of requests that `take` handles."""
        return tuple(self._handlers)

    def flush(self) -> None:
        """Pass the collected commands and reads to the core."""
        self._flushing = False
        if self._proposals:
            proposals = self._proposals
            self._proposals = []
            self._step(inputs.Propose(tuple(proposals)))
        if self._reads:
            reads = self._reads
            self._reads = {}
            for lease, call in reads.items():
                if lease and self._member_state.leads:
                    self._count_ticks(self._ticks.before_read(self._clock()))
                self._step(inputs.Read(self._register(call), lease))

    def tick(self) -> None:
        """Pass a tick to the core, and the ticks that the timer has skipped if reads use leases."""
        member_state = self._member_state
        every = member_state.settings.core.lease_reads and member_state.leads
        self._count_ticks(self._ticks.at_timer(self._clock(), every))

    def tell_time(self, deadline: Callable[[], float | None]) -> None:
        """Propose an entry with the current time, if the state machine waits for a time that has
        come.
        """
        if not self._member_state.leads:
            return
        if self._clock_call is not None and not self._clock_call.over:
            return
        due = deadline()
        now = self._now()
        if due is not None and now >= due:
            data = entry_codec.clock_entry(now)
            self._clock_call = _ClockCall(None, self._read_entry(data))
            self._propose(data, self._clock_call)

    def close(self, error: Exception) -> None:
        """Fail the collected reads."""
        for call in self._reads.values():
            call.fail(error)
        self._reads.clear()

    # --- internals ---

    def _now(self) -> float:
        return self._member_state.clock.now(self._clock())

    def _submit(self, request: requests.Submit, reply: DeferredReply) -> None:
        if self._member_state.applier.timed and not self._member_state.leads:
            # Only the leader knows the group's time well enough.
            self._reject(reply, NOT_LEADER, self._member_state.leader)
            return
        if self._member_state.log.group_id not in (0, request.group_id):
            # In this group the session's number may belong to another client.
            self._reject(reply, EXPIRED, "")
            return
        try:
            data = entry_codec.command_entry(
                request.session, request.below, self._now(), request.left_out, request.body
            )
            read = self._read_entry(data)
        except CodecError as error:
            self._reject(reply, UNREADABLE, str(error))
            return
        self._propose(data, LogCall(reply, read))

    def _reject(self, reply: DeferredReply, reason: str, detail: str) -> None:
        reply.send(self._member_state.make_reply([Refusal(reason, detail, unknown=False)]))

    def _open(self, request: requests.OpenSession, reply: DeferredReply) -> None:
        data = entry_codec.open_entry(self._member_state.settings.sessions_max, self._now())
        self._propose(data, LogCall(reply, self._read_entry(data)))

    def _close(self, request: requests.CloseSession, reply: DeferredReply) -> None:
        data = entry_codec.close_entry(request.session, self._now())
        self._propose(data, LogCall(reply, self._read_entry(data)))

    def _propose(self, data: bytes, call: MemberCall) -> None:
        idle = self._calls.idle
        self._proposals.append((self._register(call), data))
        self._flush_in_time(idle)

    def _read(self, request: requests.Reads, reply: DeferredReply) -> None:
        try:
            commands = entry_codec.read_body(request.body)
        except CodecError as error:
            reply.fail(error)
            return
        call = self._reads.get(request.lease)
        if call is None:
            call = self._reads[request.lease] = ReadCall([])
        call.reads.append((reply, commands))
        self._flush_in_time(self._calls.idle)

    def _wait(self, request: requests.WaitingRead, reply: DeferredReply) -> None:
        try:
            commands = entry_codec.read_body(request.body)
        except CodecError as error:
            reply.fail(error)
            return
        call = WaitingCall(reply, commands, self._clock() + request.wait_s, request.number)
        self._step(inputs.Read(self._register(call), False))

    def _change(self, request: requests.ChangeMembers, reply: DeferredReply) -> None:
        number = self._register(MemberCall(reply))
        self._step(
            inputs.ConfigurationChange(
                number,
                tuple(request.add.items()),
                tuple(request.learn.items()),
                tuple(request.promote),
                tuple(request.demote),
                tuple(request.remove),
                request.force,
            )
        )

    def _hand_over(self, request: requests.HandOver, reply: DeferredReply) -> None:
        self._step(inputs.Transfer(self._register(MemberCall(reply)), request.target or None))

    def _read_log(self, request: requests.ReadLog, reply: DeferredReply) -> None:
        reply.send(self._member_state.log_lines(request.last))

    def _register(self, call: MemberCall) -> int:
        """Keep a call until the core replies, and return its request number."""
        self._request += 1
        self._calls.add(self._request, call)
        return self._request

    def _flush_in_time(self, idle: bool) -> None:
        """Flush now if the member was `idle`, and otherwise at the end of this loop iteration."""
        if self._flushing:
            return
        if idle:
            self.flush()
        else:
            self._flushing = True
            self._flush_soon()

    def _count_ticks(self, count: int) -> None:
        """Pass ticks to the core until it no longer leads. A leader without contact to the others
        steps down within two election timeouts, and a sole voter needs no lease.
        """
        for _ in range(min(count, 2 * self._member_state.settings.core.election_ticks)):
            self._step(_TICK)
            if not self._member_state.leads:
                return


class _ClockCall(LogCall):
    """The call of the member itself when it proposes the time."""

    over = False

    def reply(self, outcomes: list[CommandOutcome], make_reply: MakeReply) -> None:
        self.over = True
