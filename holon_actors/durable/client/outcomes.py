"""Waits for jobs to finish, on one event loop."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from itertools import count

from holon_actors.durable.connection import idling
from holon_actors.durable.connection.store_connection import POLL_S, StoreLink
from holon_actors.durable.rows import keys
from holon_actors.durable.rows.layouts import Head, Outcome
from holon_actors.durable.rows.peers import Peers
from holon_actors.errors import ConfigError
from holon_actors.jobs import FINISHED, JobNotFound
from holon_actors.storage.store import Row

__all__ = ["Outcomes", "not_found"]

_FIRST_POLL_S = 0.02
_POLLS_FOR_OWN = 10  # between two looks at the jobs that run here, in case they were taken over
_JOBS_PER_S = 2_500  # that are looked at; with more callers, each waits longer
_UNCLAIMED_S = 5.0

_log = logging.getLogger("holon_actors.durable")

Ending = tuple[Head, Outcome | None]  # a paused job has no outcome


def not_found(job_id: str) -> JobNotFound:
    """Return the error for an unknown id."""
    return JobNotFound(f"the store has no job {job_id!r}: it was never submitted, or has expired")


class Outcomes:
    """Polls the heads of all jobs that somebody waits for, with one read."""

    def __init__(self, link: StoreLink, context: Context | None = None) -> None:
        self._link = link
        self._context = context
        self._waiting: dict[str, list[asyncio.Future[Ending]]] = {}
        self._poller: asyncio.Task[None] | None = None
        self._checked: set[str] = set()  # the flows of jobs that were queued for long
        self.is_here: Callable[[str], bool] = lambda job_id: False

    async def wait(self, job_id: str, *, is_here: bool = False) -> Ending:
        """Return when a job has finished or paused. `is_here` says that `tell` will probably come.

        Raises `JobNotFound` and `StoreUnavailable`.
        """
        if not is_here:
            async with self._link.time_limit(job_id):
                (found,) = await self._look([job_id])
            if isinstance(found, Exception):
                raise found
            if _has_ended(found[0]):
                return found
        future: asyncio.Future[Ending] = self._link.loop.create_future()
        self._waiting.setdefault(job_id, []).append(future)
        if self._poller is None:
            context = None if self._context is None else self._context.copy()
            first_s = POLL_S if is_here else _FIRST_POLL_S
            self._poller = self._link.loop.create_task(self._poll(first_s), context=context)
        try:
            return await future
        finally:
            self._waiting[job_id].remove(future)
            if not self._waiting[job_id]:
                del self._waiting[job_id]

    def tell(self, head: Head, outcome: Outcome | None) -> None:
        """Take the last write of a job that ran on this loop."""
        for future in self._waiting.get(head.id, ()) if _has_ended(head) else ():
            if not future.done():
                future.set_result((head, outcome))

    def close_if_idle(self) -> None:
        """End the task that polls, unless somebody waits."""
        if self._poller is not None and not self._waiting:
            self._poller.cancel()
            self._poller = None

    async def _poll(self, delay_s: float) -> None:
        task, link, took_s = asyncio.current_task(), self._link, math.inf
        try:
            for polls in count(1):
                await idling.sleep(link.store, idling.Idle(delay_s), took_s)
                if not self._waiting:
                    return
                waiting = {
                    job_id: list(futures)
                    for job_id, futures in self._waiting.items()
                    if polls % _POLLS_FOR_OWN == 0 or not self.is_here(job_id)
                }
                delay_s = max(min(2 * delay_s, POLL_S), len(waiting) / _JOBS_PER_S)
                began = link.local_time()
                await self._answer(waiting)
                has_seen_all = len(waiting) == len(self._waiting)
                took_s = link.local_time() - began if has_seen_all else math.inf
        finally:
            if self._poller is task:
                self._poller = None

    async def _answer(self, waiting: dict[str, list[asyncio.Future[Ending]]]) -> None:
        """Look at the jobs. An outage only delays callers: their jobs continue after it."""
        endings: list[Ending | Exception]
        try:
            endings = await self._look(list(waiting))
        except Exception as error:  # noqa: BLE001  # the callers get it
            endings = [error] * len(waiting)
        for futures, ending in zip(waiting.values(), endings, strict=True):
            for future in (each for each in futures if not each.done()):
                if isinstance(ending, Exception):
                    future.set_exception(ending)
                elif _has_ended(ending[0]):
                    future.set_result(ending)
        for ending in endings:
            if not isinstance(ending, Exception):
                await self._warn_if_unclaimed(ending[0])

    async def _warn_if_unclaimed(self, head: Head) -> None:
        """Say once per flow why a caller may wait for ever."""
        is_late = head.ready_at is not None and self._link.now() - head.ready_at > _UNCLAIMED_S
        if not is_late or head.flow in self._checked or head.parent is not None:
            return
        self._checked.add(head.flow)
        with suppress(ConfigError):
            snapshot = await self._link.read([keys.under(keys.LEASES)])
            if why := Peers.of(snapshot.rows[0], snapshot.now).why_queued(head):
                _log.warning("job %r is awaited, but stays queued: %s", head.id, why)

    async def _look(self, job_ids: list[str]) -> list[Ending | Exception]:
        """Return the heads of jobs, each with its outcome from the same snapshot."""
        wanted = [key(job_id) for job_id in job_ids for key in (keys.head, keys.outcome)]
        rows = await self._link.get(wanted)
        return [_ending_of(*each) for each in zip(job_ids, rows[::2], rows[1::2], strict=True)]


def _ending_of(job_id: str, head: Row | None, outcome: Row | None) -> Ending | Exception:
    if head is None:
        return not_found(job_id)
    try:
        return Head.of(head.value), outcome and Outcome.of(outcome.value)
    except Exception as error:  # noqa: BLE001  # a damaged row concerns the callers of one job
        return error


def _has_ended(head: Head) -> bool:
    return head.status in FINISHED or head.status == "paused"
