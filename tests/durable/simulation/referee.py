"""Checks the guarantees of durable jobs on every commit, and whenever a step starts."""

from __future__ import annotations

import logging
from collections import Counter, defaultdict
from contextlib import contextmanager
from dataclasses import dataclass

from holon_actors import flows
from holon_actors.flows.durations import parse_rate
from holon_actors.jobs import FINISHED
from holon_actors.persistence.codec import values
from holon_actors.persistence.connection import current_engine
from holon_actors.persistence.rows import keys
from holon_actors.persistence.rows.layouts import Head, JobRecord, Lease

_LATE_S = 0.7  # by which a step may start after its rate has allowed it, without faults


@dataclass(frozen=True)
class Rules:
    """What holds for the steps with one name."""

    is_retried: bool = False  # a `retry` around it may call it again with the same key
    at_most_once: bool = False
    most: int | None = None
    most_per_engine: int | None = None
    rate: str | None = None
    undoes: frozenset[str] = frozenset()


@contextmanager
def filtering_the_log(note_record):
    """Pass each record of Holon's loggers to a filter.

    A simulation drops those records with a filter, so a handler would get none. Filters run in
    order, and this one comes first.
    """
    names = [name for name in logging.root.manager.loggerDict if name.startswith("holon_actors")]
    loggers = [logging.getLogger(name) for name in names]
    for logger in loggers:
        logger.filters.insert(0, note_record)
    try:
        yield
    finally:
        for logger in loggers:
            logger.removeFilter(note_record)


class _StoreOfEngine:
    """The simulated store, for one engine. It notes who has made each write."""

    def __init__(self, store, writers):
        self.name, self.read, self.close = store.name, store.read, store.close
        self.listen, self.notify, self.is_listening = store.listen, store.notify, True
        self.engine = None
        self._store, self._writers = store, writers

    async def commit(self, writes):
        self._writers.update(
            dict.fromkeys((write.stamp for write in writes), self.engine._runner.id)
        )
        return await self._store.commit(writes)


class Referee:
    """Collects violations. It sees the store without delay."""

    def __init__(self, sim):
        self.sim, self.table = sim, sim.store().table
        self.violations = []
        self.rules = defaultdict(Rules)
        self.heads = {}
        self.records = {}  # by job and number, also those that were deleted since
        self.runs = Counter()  # by idempotency key
        self.begun = []  # the name of each step that has started
        self.stored = set()  # the inputs of jobs, and all results that are durable
        self.forced = set()  # jobs whose steps with idempotent=False may start again
        self.has_takeover = False
        self.has_faults = True
        self._writers = {}  # by stamp
        self._last_writers = {}  # by job
        self._starts = defaultdict(list)  # those recorded and not used yet, by engine and key
        self._runs_of_record = Counter()
        self._steps_by_key = {}
        self._finished_keys = {}
        self._running = []  # engine, job and name
        self._last_event = {}
        self._start_times = defaultdict(list)  # by name
        self._commit, self.table.commit = self.table.commit, self._observe

    def require(self, condition, text):
        if not condition:
            self.violations.append(f"at {self.sim.time():.3f} s: {text}")

    def check(self):
        assert not self.violations, self.violations[0]

    def watching_the_log(self):
        """Take each error that Holon logs as a violation."""
        return filtering_the_log(self._note_log_record)

    def _note_log_record(self, record):
        if record.funcName == "job_failed":  # an outcome, which the scenarios check
            return False
        if record.levelno >= logging.ERROR:
            self.require(False, f"an error was logged: {logging.Formatter().format(record)}")
        return True

    def store(self):
        return _StoreOfEngine(self.sim.store(), self._writers)

    @property
    def unfinished(self):
        return [head for head in self.heads.values() if head.status not in FINISHED]

    def records_of(self, job_id):
        prefix = keys.records(job_id)
        rows = sorted(item for item in self.table.rows.items() if item[0].startswith(prefix))
        return [JobRecord.of(row.value) for _, row in rows]

    # --- commits ---

    def _observe(self, writes):
        applied = self._commit(writes)
        for write in (
            write for write, is_applied in zip(writes, applied, strict=True) if is_applied
        ):
            writer = self._writers.get(write.stamp)
            if write.key.startswith(keys.LEASES):
                self.has_takeover |= write.value is None and write.key != keys.lease(writer)
                assert write.value is None or Lease.of(write.value).engine == writer
            elif write.key.startswith(b"j") and write.value is not None:
                self._job_written(write, writer)
        return applied

    def _job_written(self, write, writer):
        head = Head.of(write.value)
        before, self.heads[head.id] = self.heads.get(head.id), head
        prefix = keys.records(head.id)
        records = [JobRecord.of(value) for key, value in write.puts if key.startswith(prefix)]
        if before is not None and before.owner not in (None, writer):
            is_takeover = head.owner is None and head.has_crashed and not records
            is_terminated = head.last_owner == before.owner and head.status == "cancelled"
            self.require(
                is_takeover or is_terminated,
                f"an engine that does not own {head.id} has written it",
            )
        # The last owner may still add a result, as long as nobody else has written the job.
        last, self._last_writers[head.id] = self._last_writers.get(head.id), writer
        if before is not None and before.owner is None and writer not in (None, last, head.owner):
            has_progress = any(each.status in ("running", "done") for each in records)
            self.require(not has_progress, f"an engine that does not own {head.id} has run it")
        for record in sorted(records, key=lambda each: each.order or float("inf")):
            self._record_written(head.id, record, writer)

    def _record_written(self, job_id, record, writer):
        place = job_id, record.seq, record.key
        before, self.records[place] = self.records.get(place), record
        was_done = before is not None and before.status == "done"
        if record.status == "done" and record.inline:
            result = values.load_plain(record.inline)
            self.stored.update(
                map(repr, [result, *(result if type(result) in (list, tuple) else ())])
            )
            if record.kind == "event" and not was_done:
                self._event_taken(job_id, record, result)
        if record.kind != "step":
            return
        self.require(not was_done or record.status == "done", f"{record.name} lost its result")
        if record.status == "done":
            self._finished_keys[record.key] = record.seq
        if record.status == "running":
            is_first = record.key not in self._finished_keys or self.rules[record.name].is_retried
            self.require(is_first, f"{record.name} starts again, although its result is stored")
            self._starts[writer, record.key].append(place)

    def _event_taken(self, job_id, record, number):
        last = self._last_event.get((job_id, record.name), -1)
        self._last_event[job_id, record.name] = number
        # The record of an iteration may be discarded before it is written.
        is_next = number > last if record.loop else number == last + 1
        self.require(is_next, f"{job_id} got event {number} of {record.name} after {last}")

    # --- steps ---

    @contextmanager
    def running(self, name, value):
        """Surround the code of a step."""
        step = current_engine.get()._runner.id, flows.current_call().job_id, name
        self._check_start(*step, value)
        self._running.append(step)
        self._check_others(*step)
        self._check_rate(name)
        try:
            yield
        finally:
            self._running.remove(step)

    def _check_start(self, engine, job_id, name, value):
        key, rules = flows.idempotency_key(), self.rules[name]
        self.runs[key] += 1
        self.begun.append(name)
        step = job_id, name, repr(value)
        known = self._steps_by_key.setdefault(key, step)
        self.require(known == step, f"{step} has the idempotency key of {known}")
        is_stored = all(repr(v) in self.stored for v in (value if type(value) is list else [value]))
        self.require(is_stored, f"{name} runs on {value!r}, which is not durable")
        starts = self._starts.pop((engine, key), None)
        self.require(starts, f"{name} runs although its start is not recorded")
        if starts and rules.at_most_once and job_id.split("/")[0] not in self.forced:
            self._runs_of_record[starts[-1]] += 1
            runs = self._runs_of_record[starts[-1]] if rules.is_retried else self.runs[key]
            self.require(runs == 1, f"{name} has idempotent=False, and starts twice")

    def _check_rate(self, name):
        """A fault can delay a start for any time, so then only the total since time 0 is known."""
        if self.rules[name].rate is None:
            return
        rate, now = parse_rate(self.rules[name].rate), self.sim.time()
        times = self._start_times[name]
        times.append(now)
        for at, since in enumerate([0.0] if self.has_faults else times):
            allowed = rate.starts + (now - since + _LATE_S) / rate.distance_s
            self.require(len(times) - at <= allowed, f"{name} exceeds its global_rate")

    def _check_others(self, engine, job_id, name):
        rules = self.rules[name]
        same = [each for each, _, other in self._running if other == name]
        if rules.most_per_engine:
            is_within = same.count(engine) <= rules.most_per_engine
            self.require(is_within, f"{name} exceeds its max_concurrency")
        if self.has_takeover:
            return
        self.require(len(same) <= (rules.most or len(same)), f"{name} exceeds global_concurrency")
        undone = [n for e, job, n in self._running if (e, job) == (engine, job_id)]
        self.require(rules.undoes.isdisjoint(undone), f"{name} overtakes one of {undone}")
