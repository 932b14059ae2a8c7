"""Waits for jobs to finish, on one event loop.

One task polls the rows of all jobs that callers wait for. A job that runs on this loop reports its
end directly, and is polled only rarely. A job is *final* for its callers when it has finished, or
when it or a descendant is paused.

A job's own row is its *head*, and its *outcome* is the row with its result or error. A *tree* is a
top-level job with all its descendants. An engine *claims* a queued job in order to run it.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from contextvars import Context
from dataclasses import replace
from functools import partial
from itertools import count

from holon_actors.errors import ConfigError
from holon_actors.jobs import FINISHED, JobNotFound
from holon_actors.persistence.connection import POLL_S, Sleeper, StoreConnection, Waiters
from holon_actors.persistence.rows import Head, Outcome, keys, topics, unpack
from holon_actors.storage.store import Row

_PAGE = 100

_FIRST_POLL_S = 0.02
# A job that runs here is checked only in one of this many polls, in case it was taken over.
_POLLS_FOR_LOCAL = 10
# The jobs that are checked in a second. With more callers, each waits longer.
_JOBS_PER_S = 2_500
# After this long in the queue, Holon looks for a reason why no engine claims a job.
_UNCLAIMED_S = 5.0

# A job's row and its outcome. There is no outcome if the job or a descendant is paused.
FinalState = tuple[Head, Outcome | None]

_log = logging.getLogger("holon_actors.durable")


async def with_paused_children(connection: StoreConnection, heads: Sequence[Head]) -> list[Head]:
    """Return the rows of jobs as callers see them. One with a paused descendant keeps its status,
    and has the reason "child-paused".
    """
    visible = list(heads)
    parents = [
        (index, head)
        for index, head in enumerate(heads)
        if head.has_children and head.status not in (*FINISHED, "paused")
    ]
    for start in range(0, len(parents), _PAGE):
        page = parents[start : start + _PAGE]
        ranges = [keys.under(keys.paused_in(head.tree), 1) for _, head in page]
        for (index, head), rows in zip(page, (await connection.read(ranges)).rows, strict=True):
            child = await _first_below(connection, head) if rows else None
            if child is not None:
                detail = f"job {child.id!r} is paused ({child.pause_reason}): {child.error}"
                visible[index] = replace(
                    head, pause_reason="child-paused", error=detail, step=child.step
                )
                visible[index].paused_child = child.id
    return visible


async def _first_below(connection: StoreConnection, ancestor: Head) -> Head | None:
    """Return the first paused job of the ancestor's tree that is a descendant of the ancestor."""
    async for rows in connection.scan(keys.under(keys.paused_in(ancestor.tree)), _PAGE):
        for row in rows:
            child = await _settled_job(connection, *unpack(row.value))
            # Walk up from the paused job, until the ancestor or the top of the tree is reached.
            job = child if child is not None and child.status == "paused" else None
            while job is not None and job.nonce != ancestor.nonce:
                job = await _settled_job(connection, *job.parent) if job.parent else None
            if job is not None and job is not child:
                return child
    return None


async def _settled_job(connection: StoreConnection, job_id: str, nonce: bytes) -> Head | None:
    """Return a job, or None if it is gone or is about to cancel its children. Such a cancellation
    would end the pause of a descendant, so that pause is not reported.
    """
    row, request = await connection.get([keys.head(job_id), keys.messages(job_id, nonce)])
    if row is None:
        return None
    head = Head.of(row.value)
    if head.stopping:
        return head if head.status in ("waiting", "paused") and head.ready_at is None else None
    return head if request is None else None


def not_found(job_id: str) -> JobNotFound:
    """Return the error for an unknown id."""
    return JobNotFound(
        f"the store has no job {job_id!r}: it was never submitted, has expired, or was submitted"
        " in a transaction that has not committed"
    )


class Outcomes:
    """Polls the rows of all jobs that a caller waits for, with one read."""

    def __init__(
        self, connection: StoreConnection, context: Context | None, is_local: Callable[[str], bool]
    ) -> None:
        self._connection = connection
        self._waiters = Waiters[str, FinalState](connection, context)
        self._sleeper = Sleeper(connection, topics.RESULTS)
        self._first_seen: dict[str, float] = {}  # by flow: when a caller first waited for a claim
        # The flows for which `_warn_if_unclaimed` has already looked for a reason.
        self._checked: set[str] = set()
        self._is_local = is_local

    async def wait(self, job_id: str) -> FinalState:
        """Return when a job has finished or paused. For a job that runs here, `notify` is expected.

        Raises `JobNotFound` and `StoreUnavailable`.
        """
        sleeper = self._sleeper
        if self._is_local(job_id):
            return await self._waiters.wait(job_id, partial(self._poll, POLL_S))
        # Listening starts before the first read, so that no notification is missed.
        with sleeper.listening():
            wakeups = sleeper.wakeups
            state = await self.read_final(job_id)
            if state is not None:
                return state
            if sleeper.wakeups != wakeups:
                sleeper.wake()
            return await self._waiters.wait(job_id, partial(self._poll, _FIRST_POLL_S))

    async def read_final(self, job_id: str) -> FinalState | None:
        """Return a job if it has finished or paused. Raises as `wait` does."""
        async with self._connection.time_limit(job_id):
            (state,) = await self._read([job_id])
            if isinstance(state, JobNotFound) and await self._connection.catch_up(job_id):
                (state,) = await self._read([job_id])
        if isinstance(state, Exception):
            raise state
        return state if _is_final(state[0]) else None

    def notify(self, head: Head, outcome: Outcome | None) -> None:
        """Take the last write of a job that ran on this loop."""
        if not _is_final(head):
            return
        futures = self._waiters.futures.get(head.id)
        if futures:
            self._waiters.resolve(futures, (head, outcome))

    def close_if_idle(self) -> None:
        """Cancel the polling task, unless a caller waits."""
        self._waiters.close_if_idle()

    async def _poll(self, delay_s: float) -> None:
        """Check the awaited jobs until no caller waits. `delay_s` doubles up to `POLL_S`."""
        connection = self._connection
        waiting = self._waiters.futures
        took_s = math.inf
        at_least_s = 0.0
        for polls in count(1):
            await self._sleeper.sleep(at_least_s, delay_s, took_s)
            if not waiting:
                return
            due = {
                job_id: list(futures)
                for job_id, futures in waiting.items()
                if polls % _POLLS_FOR_LOCAL == 0 or not self._is_local(job_id)
            }
            delay_s = min(2 * delay_s, POLL_S)
            at_least_s = len(due) / _JOBS_PER_S
            started = connection.local_time()
            await self._notify_all(due)
            took_s = connection.local_time() - started if len(due) == len(waiting) else math.inf

    async def _notify_all(self, waiting: dict[str, list[asyncio.Future[FinalState]]]) -> None:
        """Check the jobs. An outage only delays callers: their jobs continue after it."""
        states: list[FinalState | Exception]
        try:
            states = await self._read(list(waiting))
        except Exception as error:  # noqa: BLE001
            # The error is raised in the callers.
            states = [error] * len(waiting)
        for futures, state in zip(waiting.values(), states, strict=True):
            if isinstance(state, Exception) or _is_final(state[0]):
                self._waiters.resolve(futures, state)
        for state in states:
            if not isinstance(state, Exception):
                await self._warn_if_unclaimed(state[0])

    async def _warn_if_unclaimed(self, head: Head) -> None:
        """Log once for each flow why a caller may wait for ever. The warning comes only after a
        while even for an old job, because its worker may have been started just before the caller.
        """
        if head.ready_at is None or head.flow in self._checked or head.parent is not None:
            return
        now = self._connection.now()
        if now - max(head.ready_at, self._first_seen.setdefault(head.flow, now)) <= _UNCLAIMED_S:
            return
        self._checked.add(head.flow)
        with suppress(ConfigError):
            peers = await self._connection.read_peers()
            why = peers.why_queued(head)
            if why:
                _log.warning("job %r is waiting for a worker: %s", head.id, why)

    async def _read(self, job_ids: list[str]) -> list[FinalState | Exception]:
        """Return the rows of jobs, each with its outcome from the same snapshot."""
        row_keys = [key(job_id) for job_id in job_ids for key in (keys.head, keys.outcome)]
        rows = await self._connection.get(row_keys)
        states = list(map(_final_state_of, job_ids, rows[::2], rows[1::2]))
        readable = {
            index: state for index, state in enumerate(states) if not isinstance(state, Exception)
        }
        stored_heads = [head for head, _ in readable.values()]
        heads = await with_paused_children(self._connection, stored_heads)
        for (index, (_, outcome)), head in zip(readable.items(), heads, strict=True):
            states[index] = head, outcome
        return states


def _final_state_of(job_id: str, head: Row | None, outcome: Row | None) -> FinalState | Exception:
    if head is None:
        return not_found(job_id)
    try:
        job = Head.of(head.value)
        if outcome is not None:
            return job, Outcome.of(outcome.value)
        return not_found(job_id) if job.is_being_deleted else (job, None)
    except Exception as error:  # noqa: BLE001
        # A damaged row concerns only the callers of one job.
        return error


def _is_final(head: Head) -> bool:
    return head.status in FINISHED or head.pause_reason is not None
