"""Serves the reads whose index is applied, or keeps them until the state machine has a result.

A kept read is repeated after its topic has changed. It needs no new read index: a later state
contains everything that an earlier one had. A small change may concern many reads, so the member
repeats only some per turn of the event loop, in the order in which they became due.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from math import inf

from holon_actors.actors.kernel.reply import DeferredReply
from holon_actors.distributed.consensus.apply.entry_codec import Command
from holon_actors.distributed.consensus.apply.outcomes import NOT_YET, CommandOutcome, Refusal
from holon_actors.distributed.consensus.core.reasons import BUSY, NO_LEADER
from holon_actors.distributed.consensus.member.calls import MemberCall, ReadCall, WaitingCall
from holon_actors.distributed.consensus.member.member_state import MemberState
from holon_actors.distributed.consensus.member.pending_calls import PendingCalls

_ASKED_AT_ONCE = 256


@dataclass(slots=True, eq=False, repr=False)
class PendingReads:
    """The reads of a member. `_ask_soon` schedules a call of `ask_again` in a later turn of the
    loop. At most `reads_max` reads are kept, the same limit as for reads that wait for a round of
    heartbeats.
    """

    _member_state: MemberState
    _calls: PendingCalls[MemberCall]
    _ask_soon: Callable[[], None]
    _kept: dict[_Kept, None] = field(default_factory=dict)  # each is also in `_topics` or in `_due`
    _topics: dict[str | None, dict[_Kept, None]] = field(default_factory=dict)
    _lengths: Counter[int] = field(default_factory=Counter)  # of the strings in `_topics`
    _due: OrderedDict[_Kept, None] = field(default_factory=OrderedDict)
    _asking: bool = False  # a call of `ask_again` is scheduled
    _ends_at: float = inf  # no kept read expires before this time
    _withdrawn: set[int] = field(default_factory=set)  # numbers of the reads, since the last tick

    def __len__(self) -> int:
        return len(self._kept)

    def serve(self) -> None:
        """Serve the reads whose results are ready."""
        applier = self._member_state.applier
        query, make_reply = applier.query, self._member_state.make_reply
        for call in self._calls.due(applier.index):
            assert isinstance(call, ReadCall)
            for reply, commands in call.reads:
                if isinstance(call, WaitingCall):
                    self._try(_Kept(reply, commands, call.ends_at, call.number))
                else:
                    reply.send(make_reply([query(value) for _, value in commands]))

    def applied(self) -> None:
        """Schedule the kept reads that the applied entries concern."""
        changed = self._member_state.applier.changed_topics()
        if not self._topics:
            return
        if changed is None:
            topics = list(self._topics)
        else:
            prefixes = (each[:length] for each in changed for length in self._lengths)
            topics = [None, *filter(self._topics.__contains__, prefixes)]
        for topic in topics:
            if topic in self._topics:
                self._due.update(self._pop_topic(topic))
        self._schedule()

    def ask_again(self) -> None:
        """Repeat some of the reads that are due."""
        self._asking = False
        limit = _ASKED_AT_ONCE
        while self._due and limit > 0:
            read = next(iter(self._due))
            limit -= max(1, len(read.commands))
            self._remove(read)
            self._try(read)
        self._schedule()

    def withdraw(self, number: int) -> None:
        """Mark a read whose client does not wait any more. The next tick removes all marked reads
        together.
        """
        self._withdrawn.add(number)

    def expire(self, now: float) -> None:
        """End the expired reads, by the member's clock, and the withdrawn ones."""
        if now < self._ends_at and not self._withdrawn:
            return
        withdrawn, self._withdrawn = self._withdrawn, set()
        over = [read for read in self._kept if read.ends_at <= now or read.number in withdrawn]
        for read in over:
            self._remove(read)
        self._ends_at = min((read.ends_at for read in self._kept), default=inf)
        self._reject(over, NOT_YET)

    def release(self) -> None:
        """Reject all kept reads, as this member may be cut off from new entries. Clients retry."""
        self._reject(self._remove_all(), NO_LEADER)

    def fail(self, error: Exception) -> None:
        """Fail all kept reads, as the member is out of service."""
        for read in self._remove_all():
            read.reply.fail(error)

    def _schedule(self) -> None:
        if self._due and not self._asking:
            self._asking = True
            self._ask_soon()

    def _try(self, read: _Kept) -> None:
        outcomes = [self._member_state.applier.query(value) for _, value in read.commands]
        if not any(_is_open(outcome) for outcome in outcomes):
            read.reply.send(self._member_state.make_reply(outcomes))
        elif len(self._kept) >= self._member_state.settings.core.reads_max:
            self._reject([read], BUSY)
        else:
            self._keep(read)

    def _keep(self, read: _Kept) -> None:
        if len(read.commands) == 1:  # as clients send them
            read.topic = self._member_state.applier.wait_topic(read.commands[0][1])
        if read.topic is not None and read.topic not in self._topics:
            self._lengths[len(read.topic)] += 1
        self._topics.setdefault(read.topic, {})[read] = None
        self._kept[read] = None
        self._ends_at = min(self._ends_at, read.ends_at)

    def _remove(self, read: _Kept) -> None:
        del self._kept[read]
        if read in self._due:
            del self._due[read]
        elif len(self._topics[read.topic]) > 1:
            del self._topics[read.topic][read]
        else:
            self._pop_topic(read.topic)

    def _remove_all(self) -> list[_Kept]:
        reads = list(self._kept)
        for read in reads:
            self._remove(read)
        return reads

    def _pop_topic(self, topic: str | None) -> dict[_Kept, None]:
        if topic is not None:
            self._lengths -= Counter([len(topic)])
        return self._topics.pop(topic)

    def _reject(self, reads: Iterable[_Kept], reason: str) -> None:
        for read in reads:
            refusal = Refusal(reason, "", unknown=False)
            read.reply.send(self._member_state.make_reply([refusal] * len(read.commands)))


@dataclass(slots=True, eq=False, repr=False)
class _Kept:
    reply: DeferredReply
    commands: list[Command]
    ends_at: float
    number: int
    topic: str | None = None


def _is_open(outcome: CommandOutcome) -> bool:
    return type(outcome) is Refusal and outcome.reason == NOT_YET
