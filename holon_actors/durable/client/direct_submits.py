"""Stores the job of a blocking client in the caller's thread, with one round trip."""

from __future__ import annotations

import math
import os
import time
from functools import partial

from holon_actors.durable.client.keyed_jobs import last_in_queue, time_in
from holon_actors.durable.client.new_jobs import NewJob, SubmitOptions
from holon_actors.durable.connection import StoreClock
from holon_actors.durable.rows import Head, schedule_of, topics
from holon_actors.storage.store import BlockingConnection, Store

__all__ = ["DirectSubmits"]

_CLOCK_VALID_S = 60.0


class DirectSubmits:
    """Handles only what succeeds at once. Retries, taken ids and the submits of concurrent threads
    are left to an event loop, where they share their commits.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._local_time = time.monotonic
        self._clock = StoreClock()
        self._read_at = -math.inf
        self._last = 0.0
        self._throttle = topics.Throttle()

    def submit(self, job: NewJob, options: SubmitOptions) -> Head | None:
        """Return the stored job's row, or None. The job may then be stored or not."""
        run_here = getattr(self._store, "run_here", None)
        if run_here is None or options.if_queued != "append" or schedule_of(job.head.id):
            return None
        if job.head.key is not None and options.start_at is not None:  # it needs a rank
            return None
        head: Head | None = run_here(partial(self._store_job, job, options))
        return head

    def _store_job(
        self, job: NewJob, options: SubmitOptions, connection: BlockingConnection
    ) -> Head | None:
        now = self._last = max(self._time_for(job.head, options, connection), self._last + 2e-6)
        job.schedule(now, delay_s=options.delay_from(now), timeout_s=options.timeout_s)
        write = job.write(int.from_bytes(os.urandom(8)) >> 1 or 1)
        started = self._local_time()
        is_applied, store_time = connection.commit_one(write)
        self._read_at = self._local_time()
        self._clock.observe(started, self._read_at, store_time)
        if is_applied and (signals := self._throttle.signals_for(topics.JOBS, self._read_at)):
            connection.notify(signals)
        return job.head if is_applied else None

    def _time_for(
        self, head: Head, options: SubmitOptions, connection: BlockingConnection
    ) -> float:
        """Return the store's time. It is only estimated if no order and no timer depends on it."""
        local = self._local_time()
        has_timer = options.delay_s or options.start_at is not None or options.timeout_s
        if head.key is None and not has_timer and local - self._read_at < _CLOCK_VALID_S:
            return self._clock.earliest(local)  # after a slow commit, `latest` is far ahead
        ranges = [] if head.key is None else [last_in_queue(head)]
        snapshot = connection.read(ranges, ())
        self._clock.observe(local, self._local_time(), snapshot.now)
        behind = [time_in(ranges[0], row) + 2e-6 for rows in snapshot.rows for row in rows]
        return max([snapshot.now, *behind])
