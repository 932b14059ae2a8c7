"""Applies committed entries to the state machine. No other code changes the state.

Pure: entries in, outcomes out. The client sessions, the group's time and the configuration are kept
beside the state and are a part of every snapshot, as the same entries must have the same outcomes
on every member.
"""

from __future__ import annotations

import sys
from asyncio import CancelledError
from collections.abc import Callable, Iterable, Iterator, Sequence
from inspect import isgeneratorfunction
from itertools import islice
from typing import Any

from holon_transports.codec import dumps
from holon_transports.errors import CodecError

from holon_actors.distributed.consensus.apply.entry_codec import (
    Command,
    CommandKind,
    EntryReader,
    Reading,
)
from holon_actors.distributed.consensus.apply.outcomes import (
    EXPIRED,
    NOT_YET,
    STALE,
    CommandOutcome,
    Refusal,
    failure_of,
    outcome_of,
)
from holon_actors.distributed.consensus.apply.sessions import RESULTS_MAX, ClientSession, Sessions
from holon_actors.distributed.consensus.apply.snapshot_codec import (
    SNAPSHOT_FORMAT,
    PartReader,
    ReadAt,
    Unpacking,
    UnreadableSnapshot,
    Work,
    checked_head,
    packed,
)
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.entries import Entry, EntryKind
from holon_actors.distributed.consensus.core.reasons import BUSY
from holon_actors.distributed.consensus.errors import NewerFormat, NotYet
from holon_actors.distributed.consensus.state_machine import StateMachine


class UnreadableEntry(ValueError):
    """A committed entry that this member cannot read, although the proposer could."""


def _never() -> bool:
    return False


class Applier:
    """The state machine, the client sessions and the group's time, up to an index of the log."""

    def __init__(self, machine: StateMachine, configuration: Configuration) -> None:
        self._machine = machine
        self.timed = type(machine).advance is not StateMachine.advance
        self.restores_in_steps = isgeneratorfunction(machine.restore_parts)
        self.wait_topic, self.changed_topics = machine.wait_topic, machine.changed_topics
        self._sessions = Sessions()
        self._reader = EntryReader()
        self.index = 0
        self.term = 0
        self.configuration = configuration  # as of `index`
        self.now = 0.0  # the group's time, as of `index`
        self.origin = 0  # the log id: the same members may start several logs; 0: not known yet
        # The entry after `index` and its first outcomes, while it is applied in part. The state can
        # be read then, as the entry is committed, but is not that of any snapshot.
        self.unfinished: tuple[Reading, list[CommandOutcome]] | None = None

    def apply(
        self,
        entry: Entry,
        read: Reading | None = None,
        limit: int = sys.maxsize,
        late: Callable[[], bool] = _never,
    ) -> list[CommandOutcome]:
        """Apply the next entry. Returns the outcomes of the commands, or the number of the new
        session. `read` is the decoded data, if the caller has decoded it. After `limit` commands,
        or once `late` returns True, the entry is left `unfinished`: pass it again to continue.

        Raises `UnreadableEntry`, and a MemoryError of the state machine. The member must then stop.
        """
        index, term, kind, data = entry
        assert index == self.index + 1, f"entry {index} after {self.index}"
        outcomes: list[CommandOutcome] = []
        if kind == EntryKind.COMMAND:
            read, outcomes = self.unfinished or (read or self._read(index, data), outcomes)
            self.unfinished = None
            for count, outcome in enumerate(self._outcomes(index, read, len(outcomes)), 1):
                outcomes.append(outcome)
                if len(outcomes) < len(read[1]) and (count >= limit or late()):
                    self.unfinished = read, outcomes
                    return outcomes
        elif kind == EntryKind.CONFIGURATION:
            self.configuration = Configuration.decode(data)
        elif index == 1:
            self.origin = origin_of(entry)
        self.index, self.term = index, term
        return outcomes

    def read_ahead(self, datas: Sequence[bytes]) -> list[Reading]:
        """Decode the data of the next entries in one go, which is faster. They must be small and
        hold commands. Returns an empty list if the entries have to be decoded one by one.
        """
        try:
            read = self._reader.read_all(datas)
        except CodecError:
            return []  # `apply` reports the error in its turn
        return read if len(read) == len(datas) else []

    def apply_ahead(
        self,
        entries: Iterable[Entry],
        readings: Iterable[Reading],
        limit: int,
        late: Callable[[], bool] = _never,
    ) -> int:
        """Do what `apply` does for the next entries, whose decoded data is in `readings`. Returns
        the number of their commands. Outcomes are kept in the client sessions and not returned, as
        no caller waits for them.
        """
        # At a start this applies up to a million commands. Hence the local names, and the inlined
        # code of `_once`. For consecutive entries of a client, results are dropped only once.
        result_of, now, count = self._result, self.now, 0
        expired = session = ClientSession(2**63)  # none of its commands is applied
        last_number, below, results = -1, session.below, session.results
        for entry, read in zip(entries, readings, strict=False):
            (kind, number, lowest, stamp, left_out), commands = read
            if kind or left_out or len(commands) != 1:
                session.forget_below(below)
                self.apply(entry, read, limit - count, late)
                session, last_number, below, now = expired, -1, expired.below, self.now
            else:
                if stamp > now:
                    now = stamp
                    self._advance(stamp)
                if number != last_number:
                    session.forget_below(below)
                    session, last_number = self._sessions.touch(number) or expired, number
                    results, below = session.results, session.below
                if lowest > below:
                    below = lowest
                sequence, value = commands[0]
                if len(results) >= RESULTS_MAX:
                    session.forget_below(below)
                if sequence >= below and sequence not in results and len(results) < RESULTS_MAX:
                    results[sequence] = result_of(value)
                self.index, self.term, _, _ = entry
            count += len(commands) or 1
            if count >= limit or self.unfinished or late():
                break
        session.forget_below(below)
        return count

    def query(self, request: Any) -> CommandOutcome:
        """Serve a read from the state machine."""
        try:
            return outcome_of(self._machine.query(request))
        except NotYet:
            return _NOT_YET
        except (Exception, CancelledError) as error:  # noqa: BLE001  # the user's errors are outcomes
            return failure_of(error)

    @property
    def sessions(self) -> int:
        """The number of client sessions."""
        return len(self._sessions)

    def deadline(self) -> float | None:
        """Return the group's time at which the state machine wants the next call of `advance`, or
        None.
        """
        return self._machine.deadline() if self.timed else None

    def _outcomes(self, index: int, read: Reading, done: int) -> Iterable[CommandOutcome]:
        """Apply the commands after the first `done`, each when its outcome is fetched."""
        (kind, number, below, stamp, left_out), commands = read
        self._advance(stamp)
        if kind == CommandKind.COMMANDS:
            return self._commands(number, below, left_out, commands[done:])
        if kind == CommandKind.OPEN:
            self._sessions.open(index, number)
            return [index]
        if kind == CommandKind.CLOSE:
            self._sessions.close(number)
        return []

    def _read(self, index: int, data: bytes) -> Reading:
        try:
            return self._reader.read(data)
        except CodecError as error:
            raise UnreadableEntry(f"the committed entry {index} cannot be read: {error}") from error

    def _advance(self, stamp: float) -> None:
        if stamp <= self.now:
            return
        self.now = stamp
        if self.timed:
            self._machine.advance(stamp)

    def _commands(
        self, number: int, below: int, left_out: list[int], commands: Sequence[Command]
    ) -> Iterable[CommandOutcome]:
        session = self._sessions.touch(number)
        if session is None:
            return [Refusal(EXPIRED, "", unknown=False)] * len(commands)
        session.forget_below(below)
        return (
            _GIVEN_UP if left_out and sequence in left_out else self._once(session, sequence, value)
            for sequence, value in commands
        )

    def _once(self, session: ClientSession, sequence: int, value: Any) -> CommandOutcome:
        results = session.results
        if sequence in results:
            return results[sequence]
        if sequence < session.below:
            return _STALE
        if session.full:
            return _BUSY
        results[sequence] = outcome = self._result(value)
        return outcome

    def _result(self, value: Any) -> CommandOutcome:
        try:
            return outcome_of(self._machine.apply(value))
        except MemoryError:
            raise  # the other members may have had the memory
        except (Exception, CancelledError) as error:  # noqa: BLE001  # the same on every member
            return failure_of(error)

    # --- snapshots ---

    def parts(self) -> Iterator[bytes | Work]:
        """Yield the parts of a snapshot of the current state: bytes, or work that returns bytes.
        The first part of the state, which for most state machines is the only one, is packed by
        this call, later parts when their turn comes. Raises the errors of the state machine, and
        `CodecError` for a state that cannot be packed.
        """
        assert self.unfinished is None
        head = [
            SNAPSHOT_FORMAT,
            self.index,
            self.term,
            self.now,
            self.origin,
            self._sessions.state(),
        ]
        parts = iter(self._machine.snapshot_parts())
        first = [dumps(part) for part in islice(parts, 1)]
        return packed(head, first, parts)

    def restoring(self, read: ReadAt, size: int, configuration: Configuration) -> Unpacking[None]:
        """Restore the state from a snapshot of `size` bytes, step by step; `read(offset, size)`
        returns some of them. Between the steps there is no state to query. Raises
        `UnreadableSnapshot` and the errors of the state machine.
        """
        parts = PartReader(read, size)
        index, term, now, self.origin, sessions = _head(parts.head())
        yield from parts.unpacking()
        for _ in self._machine.restore_parts(parts) or ():
            yield None
            yield from parts.unpacking()
        self._sessions, self.unfinished = sessions, None
        self.index, self.term, self.now, self.configuration = index, term, now, configuration


_GIVEN_UP = Refusal(STALE, "given up", unknown=False)
_STALE = Refusal(STALE, "", unknown=True)
_NOT_YET = Refusal(NOT_YET, "", unknown=False)
_BUSY = Refusal(BUSY, "too many results that nobody has fetched", unknown=False)


def origin_of(first: Entry) -> int:
    """Return the log id, a random number in the first entry of a log."""
    return int.from_bytes(first.data)


def _head(head: Any) -> tuple[int, int, float, int, Sessions]:
    try:
        index, term, now, origin, sessions = checked_head(head)
        return index, term, float(now), int(origin), Sessions.from_state(sessions)
    except (UnreadableSnapshot, NewerFormat):
        raise
    except (TypeError, ValueError) as error:
        raise UnreadableSnapshot(str(error)) from error
