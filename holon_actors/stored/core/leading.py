"""Decides what the leader of a batch leaves out, and what it answers.

A *batch* is some transactions that share a commit. The keys that one host has in it are a *share*,
which has an *entry* for each of its transactions. The hosts beside the leader are its *peers*. In a
*round*, a share undoes what is *left out*, runs the rest, and gives each entry an outcome. A share
*seals* by handing its writes over, and cannot change afterwards.

The set of transactions that are left out only grows, so the rounds end. Nothing is sealed before
all shares agree on it. Only the last share to agree may seal in the same round, and only if it
leaves nothing further out. Any change after a seal fails the whole batch.

No caller gets an answer before the batch's outcome. If the batch fails, its refusals are void too,
as they may have seen the changes of earlier transactions.
"""

from collections.abc import Collection, Iterable, Sequence
from operator import attrgetter
from typing import Any, NamedTuple

from holon_actors.stored.core.batches import BatchFailed, Outcome, Report
from holon_actors.stored.core.shares import Entry

_SPLIT = 4  # A batch that cannot go on as it is runs again in so many parts.
_KEY_STOPPED = "one of its keys has stopped"


class PeerShare:
    """What the leader knows of the share of another host. `entries` has them by their numbers."""

    def __init__(self) -> None:
        self.entries: dict[int, Entry] = {}
        self.has_begun = False
        self.has_changes = False
        self.has_table = False
        # This is None until the share is sealed. It is empty if the share is sealed as a snapshot.
        self.writes: Sequence[bytes] | None = None
        self.lost_process = ""  # The peer's process, if that has gone.

    def is_stale(self, left_out: Collection[int]) -> bool:
        """Return whether the share needs a round, before it agrees on what is left out."""
        if not self.has_begun:
            return any(number not in left_out for number in self.entries)
        return any(entry.number in left_out for entry in self._list_agreed())

    @property
    def is_open(self) -> bool:
        """True if the share holds keys, and is not sealed."""
        return self.writes is None and bool(self._list_agreed())

    def _list_agreed(self) -> list[Entry]:
        return [entry for entry in self.entries.values() if entry.outcome is Outcome.YES]

    def begin_round(self, left_out: Collection[int]) -> tuple[list[Entry], list[int]]:
        """Return the entries that the peer has yet to get, and its numbers that are left out."""
        new_entries = []
        if not self.has_begun:
            new_entries = [entry for entry in self.entries.values() if entry.number not in left_out]
        self.has_begun = True
        return new_entries, [number for number in self.entries if number in left_out]

    def take_report(self, report: Report, batch_size: int) -> None:
        """Take the result of a round."""
        self.has_changes = report.has_changes
        self.has_table = report.has_table
        self.writes = report.writes
        for number, outcome, result in report.outcomes:
            self.entries[number].end(Outcome(outcome), result)
        if report.refusal is not None:  # To find its cause, each transaction has to run alone.
            self._end_all(Outcome.REFUSED if batch_size == 1 else Outcome.ALONE, report.refusal)
        elif report.failure:  # The callers may try again.
            self._end_all(Outcome.OBSTACLE, report.failure)

    def take_failure(self, reason: str, lost_process: str) -> None:
        """Note that a round has got no report. The peer gives its share up by itself."""
        self.has_changes = False
        self.lost_process = lost_process
        self._end_all(Outcome.OBSTACLE, reason)

    def _end_all(self, outcome: Outcome, result: object) -> None:
        for entry in self.entries.values():
            entry.end(outcome, result)


class Round(NamedTuple):
    """The next round of some peers. With `may_seal`, one that leaves nothing further out seals."""

    peers: Sequence[PeerShare]
    may_seal: bool
    is_writing: bool  # All keys are written, even those that were only read.


class Agreement:
    """The state of one batch at its leader. Each transaction has one of the `own_entries`.

    The leader runs the peers' round of `plan_first_round`, if there is one. It then repeats
    `leave_out`, a round of its own share, and the round of `plan_round`, until that has none.
    Unless the batch `is_empty`, the round of `plan_seal` and `collect_writes` follow.
    """

    __slots__ = ("_own_entries", "left_out", "peers")

    def __init__(self, own_entries: Sequence[Entry], peers: Sequence[PeerShare]) -> None:
        self.left_out: set[int] = set()
        self.peers = peers
        self._own_entries = own_entries

    def _leave_out_failed(self) -> None:
        self.left_out.update([entry.number for entry in self._own_entries if entry.has_failed])
        for peer in self.peers:
            self.left_out.update(
                [number for number, entry in peer.entries.items() if entry.has_failed]
            )

    def _list_stale(self) -> list[PeerShare]:
        self._leave_out_failed()
        return [peer for peer in self.peers if peer.is_stale(self.left_out)]

    def plan_first_round(self) -> Round | None:
        """Return the round before the leader's own, which has the busiest key and so runs last.

        A lone transaction has none. It saves a round trip if its only peer can seal at once.
        """
        stale = self._list_stale() if len(self._own_entries) > 1 else []
        return Round(stale, may_seal=False, is_writing=False) if stale else None

    def leave_out(self, departed: Iterable[int]) -> None:
        """Take the peers' reports, and the transactions whose callers have left.

        Such a caller may have repeated its call through another leader, and got a refusal there.
        """
        self._leave_out_failed()
        if all(peer.writes is None for peer in self.peers):
            self.left_out.update(departed)

    def plan_round(self, *, has_own_changes: bool) -> Round | None:
        """Return the round that follows the leader's own, or None once all shares agree.

        Raises `BatchFailed`.
        """
        stale = self._list_stale()
        if not stale:
            return None
        if any(peer.writes is not None for peer in stale):
            raise BatchFailed(_KEY_STOPPED)
        agreeing = [peer for peer in self.peers if peer not in stale]
        is_writing = self._is_writing(agreeing, has_own_changes=has_own_changes)
        return Round(stale, may_seal=len(stale) == 1, is_writing=is_writing)

    def _is_writing(self, peers: Sequence[PeerShare], *, has_own_changes: bool) -> bool:
        if has_own_changes or any(peer.has_changes for peer in peers):
            return True
        agreed = (entry for entry in self._own_entries if entry.number not in self.left_out)
        return any(entry.request.is_writing for entry in agreed)

    @property
    def is_empty(self) -> bool:
        """True if all transactions are left out."""
        return len(self.left_out) == len(self._own_entries)

    def plan_seal(self, *, has_own_changes: bool) -> Round:
        """Return the round in which the peers seal that have not done so. It may have none."""
        is_writing = self._is_writing(self.peers, has_own_changes=has_own_changes)
        return Round([peer for peer in self.peers if peer.is_open], True, is_writing)

    def collect_writes(self, *, is_writing: bool) -> list[bytes]:
        """Return the writes of the peers after that round. Raises `BatchFailed`."""
        left_out_count = len(self.left_out)
        self._leave_out_failed()
        if len(self.left_out) > left_out_count:
            raise BatchFailed(_KEY_STOPPED)
        sealed = [peer.writes for peer in self.peers if peer.writes is not None]
        if any(bool(writes) != is_writing for writes in sealed):
            raise BatchFailed("a task has changed one of its keys")
        return [write for writes in sealed for write in writes]


class Judgement(NamedTuple):
    """What becomes of a transaction at the end of its batch.

    With `AGAIN` it joins a later batch, and with any other outcome it goes back to its caller. An
    outcome of None means that the batch's own error is the answer, which is then the result.
    """

    outcome: Outcome | None
    result: Any
    size_max: int  # This limits the transaction's next batch.
    cause: Entry | None = None  # The entry whose outcome this is.


def judge(
    entries: Sequence[Entry], failure: BaseException | None, batch_size: int, size_max: int
) -> Judgement:
    """Return the end of a transaction that is not committed. It has one entry in each share.

    `failure` is a `BatchFailed` if the batch has stored nothing. Any other error leaves that open.
    """
    is_shared = batch_size > 1
    failed = [entry for entry in entries if entry.has_failed]
    if failed:
        cause = min(failed, key=attrgetter("outcome"))  # The most final outcome is the lowest.
        if cause.outcome is Outcome.REFUSED and failure is not None and is_shared:
            return Judgement(Outcome.AGAIN, None, size_max)
        if cause.outcome is Outcome.ALONE:
            return Judgement(Outcome.AGAIN, None, 1)
        return Judgement(cause.outcome, cause.result, size_max, cause)
    if not isinstance(failure, BatchFailed):
        return Judgement(None, failure, size_max)
    if failure.refusal is None:
        return Judgement(Outcome.AGAIN if is_shared else Outcome.OBSTACLE, str(failure), size_max)
    if is_shared:  # The error names no transaction, so it is an answer only for a lone one.
        return Judgement(Outcome.AGAIN, None, max(1, batch_size // _SPLIT))
    return Judgement(Outcome.REFUSED, failure.refusal, size_max)


def split_if_stuck(judgements: Sequence[Judgement], batch_size: int) -> Sequence[Judgement]:
    """Return the judgements of the transactions of a batch that are not committed.

    If the whole batch would only form again, the same might happen for ever. So it is split.
    """
    if sum(each.outcome is Outcome.AGAIN for each in judgements) < batch_size:
        return judgements
    size_max = max(1, batch_size // _SPLIT)
    return [each._replace(size_max=min(each.size_max, size_max)) for each in judgements]
