"""Decides what follows when *work* fails, which is a stored message or a reminder.

Work that raises is retried, and `head.failure` has it meanwhile. After its last attempt it is set
aside as a *dead letter*. Each function reads the key's rows, or changes them for the next write.

To find work whose handler kills the process, the first late work after a load counts a crash in
advance, which is taken back once nothing is due. After repeated crashes the key is a *suspect*: all
its work runs alone, and is *blamed* in advance too.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from holon_actors.persistence.rows import DeadLetter, FailedWork, SendId, Work, entity_layouts, keys
from holon_actors.persistence.rows.entity_layouts import Blame
from holon_actors.stored.core import work_queue
from holon_actors.stored.core.rows import KeyRows

if TYPE_CHECKING:
    from holon_actors.flows.retrying import RetryWait

# The delays between the five attempts of a stored message or a reminder: five minutes in all.
RETRY_DELAYS_S = (5.0, 25.0, 90.0, 180.0)
# Work that is this late may have been begun by a host that has crashed since.
_SUSPICIOUS_DELAY_S = 5.0


# --- retries and dead letters ---


def count_failures(rows: KeyRows, key: bytes) -> int:
    """Return how many attempts of a message or a reminder have failed."""
    failed = None if rows.head.failure is None else FailedWork.of(rows.head.failure)
    return failed.attempts if failed is not None and failed.key == key else 0


def plan_retry(
    rows: KeyRows, work: Work, error: str, latest: float, asked: RetryWait | None
) -> bool:
    """Count a failed attempt. Return False if it was the last, which changes nothing.

    The delay counts from `latest`, a time by the store's clock. The error may have `asked` for one.
    """
    attempts = 1 + count_failures(rows, work.key)
    has_retry = attempts <= len(RETRY_DELAYS_S)
    if has_retry:
        delay_s = RETRY_DELAYS_S[attempts - 1] if asked is None else asked.seconds_from(latest)
        rows.head.failure = [*FailedWork(work.key, attempts, latest + delay_s, error)]
        rows.touch()
        rows.plan_wake()
    work_queue.forget_crashes_if_idle(rows)
    return has_retry


def allow_further_retry(rows: KeyRows) -> None:
    """Let the next failure have the longest delay, and not be the last."""
    if rows.head.failure is not None:
        failed = FailedWork.of(rows.head.failure)
        attempts = min(failed.attempts, len(RETRY_DELAYS_S) - 1)
        rows.head.failure = [*failed._replace(attempts=attempts)]


def plan_early_retry(rows: KeyRows, work: Work, error: str, latest: float) -> None:
    """Count a failed attempt as the first, so that it has the shortest delay."""
    rows.head.failure = None
    plan_retry(rows, work, error, latest, None)


def end_as_dead_letter(rows: KeyRows, work: Work, error: bytes, attempts: int) -> None:
    """Make a dead letter of some work, and end it."""
    stored = replace(work.stored, seed=b"")  # A replay may follow a part that was saved.
    if stored.id is not None:  # The id gets a new expiry if the dead letter is replayed.
        stored = replace(stored, id=[*SendId(*stored.id)._replace(expires_at=None)])
    content = stored.packed()
    add_dead_letter(rows, DeadLetter(*rows.name, work.kind, content, error, attempts, rows.now()))
    work_queue.end_work(rows, work)


def end_as_poison(rows: KeyRows, work: Work, error: bytes, crashes: int) -> None:
    """Make a dead letter of work whose handler keeps killing its hosts."""
    blame(rows, work.key, 0)
    end_as_dead_letter(rows, work, error, crashes)
    if work.reminder is not None:
        # A periodic reminder ends, or it would crash hosts again in each interval.
        work_queue.consume(rows, work.key, replace(work.reminder, every_s=None), rows.now())


def add_dead_letter(rows: KeyRows, dead_letter: DeadLetter) -> bytes:
    """Store a dead letter, and return the key of its row."""
    key = entity_layouts.DEAD_LETTERS + keys.time(dead_letter.at) + rows.draw_suffix()
    rows.put(key, dead_letter.packed())
    return key


# --- handlers that kill the process ---


def count_crash_if_late(rows: KeyRows, work: Work, takeover_at: float) -> bool:
    """Count a crash in advance if the due work is late. Return True if that is new.

    Work is also late if it was due before the last takeover, however quick that was.
    """
    due_at = work.stored.sent_at
    if rows.head.failure is not None and count_failures(rows, work.key):
        due_at = FailedWork.of(rows.head.failure).retry_at
    is_late = due_at <= max(rows.now() - _SUSPICIOUS_DELAY_S, takeover_at)
    if rows.has_counted_crash or not is_late:
        return False
    rows.count_crash()
    return True


def count_blames(rows: KeyRows, key: bytes) -> int:
    """Return the number of crashes during which a message or a reminder has run alone."""
    if rows.head.blamed is None:
        return 0
    blamed = Blame.of(rows.head.blamed)
    return blamed.crashes if blamed.key == key else 0


def blame(rows: KeyRows, key: bytes, blames: int) -> None:
    """Set the number of crashes during which a message or a reminder has run alone."""
    rows.head.blamed = [*Blame(key, blames)] if blames else None
    rows.touch()
