"""Serves the reads whose index is applied, or keeps them until the state machine has a result.

A kept read is repeated after its topic has changed. It needs no new read index: a later state
contains everything that an earlier one had. A small change may concern many reads, so the member
repeats only some per iteration of the event loop, in the order in which they became due.

A *read index* is the log index that has to be applied before a read is served. A *topic* is a
string by which the state machine names what a read waits for, such as a key. A kept read is *due*
once a changed topic starts with its own.
"""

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
    """The reads of a member. `_ask_soon` schedules a call of `ask_again` in a later iteration of
    the loop. At most `reads_max` reads are kept, the same limit as for reads that wait for a round
    of heartbeats.
    """

    _member_state: MemberState
    _calls: PendingCalls[MemberCall]
    _ask_soon: Callable[[], None]
    # Every kept read is also in `_topics` or in `_due`.
    _kept: dict[_KeptRead, None] = field(default_factory=dict)
    _topics: dict[str | None, dict[_KeptRead, None]] = field(default_factory=dict)
    # How many topics have each length. `applied` looks up the prefixes of these lengths.
    _lengths: Counter[int] = field(default_factory=Counter)
    _due: OrderedDict[_KeptRead, None] = field(default_factory=OrderedDict)
    _asking: bool = False  # a call of `ask_again` is scheduled
    _ends_at: float = inf  # no kept read expires before this time
    # The numbers of the reads that were withdrawn since the last tick.
    _withdrawn: set[int] = field(default_factory=set)

    def __len__(self) -> int:
        return len(self._kept)

    def serve(self) -> None:
        """Serve the reads whose results are ready."""
        applier = self._member_state.applier
        query = applier.query
        make_reply = self._member_state.make_reply
        for call in self._calls.due(applier.index):
            assert isinstance(call, ReadCall)
            for reply, commands in call.reads:
                if isinstance(call, WaitingCall):
                    self._serve_or_keep(_KeptRead(reply, commands, call.ends_at, call.number))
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
            topics = [None]  # Reads without a topic are repeated after every change.
            for changed_topic in changed:
                for length in self._lengths:
                    prefix = changed_topic[:length]
                    if prefix in self._topics:
                        topics.append(prefix)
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
            self._serve_or_keep(read)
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
        withdrawn = self._withdrawn
        self._withdrawn = set()
        ended = [read for read in self._kept if read.ends_at <= now or read.number in withdrawn]
        for read in ended:
            self._remove(read)
        self._ends_at = min((read.ends_at for read in self._kept), default=inf)
        self._reject(ended, NOT_YET)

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

    def _serve_or_keep(self, read: _KeptRead) -> None:
        outcomes = [self._member_state.applier.query(value) for _, value in read.commands]
        if not any(_is_not_yet(outcome) for outcome in outcomes):
            read.reply.send(self._member_state.make_reply(outcomes))
        elif len(self._kept) >= self._member_state.settings.core.reads_max:
            self._reject([read], BUSY)
        else:
            self._keep(read)

    def _keep(self, read: _KeptRead) -> None:
        if len(read.commands) == 1:  # Clients send each waiting read alone.
            _, request = read.commands[0]
            read.topic = self._member_state.applier.wait_topic(request)
        if read.topic is not None and read.topic not in self._topics:
            self._lengths[len(read.topic)] += 1
        self._topics.setdefault(read.topic, {})[read] = None
        self._kept[read] = None
        self._ends_at = min(self._ends_at, read.ends_at)

    def _remove(self, read: _KeptRead) -> None:
        del self._kept[read]
        if read in self._due:
            del self._due[read]
        elif len(self._topics[read.topic]) > 1:
            del self._topics[read.topic][read]
        else:
            self._pop_topic(read.topic)

    def _remove_all(self) -> list[_KeptRead]:
        reads = list(self._kept)
        for read in reads:
            self._remove(read)
        return reads

    def _pop_topic(self, topic: str | None) -> dict[_KeptRead, None]:
        if topic is not None:
            self._lengths -= Counter([len(topic)])
        return self._topics.pop(topic)

    def _reject(self, reads: Iterable[_KeptRead], reason: str) -> None:
        for read in reads:
            refusal = Refusal(reason, "", unknown=False)
            read.reply.send(self._member_state.make_reply([refusal] * len(read.commands)))


@dataclass(slots=True, eq=False, repr=False)
class _KeptRead:
    reply: DeferredReply
    commands: list[Command]
    ends_at: float
    number: int
    topic: str | None = None


def _is_not_yet(outcome: CommandOutcome) -> bool:
    return type(outcome) is Refusal and outcome.reason == NOT_YET
