"""Continues the jobs that are paused because their flow has changed, once the code matches."""

from __future__ import annotations

from contextvars import Context

from holon_actors.durable.claiming import Claimer, FlowRanges
from holon_actors.durable.connection import Idle
from holon_actors.durable.host.checking import check_job
from holon_actors.durable.host.report import Report
from holon_actors.durable.rows import Head, JobRows, keys, unpack
from holon_actors.runtime import Engine
from holon_actors.storage.store import Range

__all__ = [
    "ChangedJobs",
]

_EVERY_S = 1.0
_LATE_S = 30.0  # by which the commit of a pause may follow its time


class ChangedJobs:
    """Tries an engine's code on each job that is paused because its flow has changed, and continues
    those that match. So neither a rollback nor a rolling deploy needs a manual step.
    """

    def __init__(self, claimer: Claimer, report: Report, engine: Engine, context: Context) -> None:
        self._claimer = claimer
        self._report = report
        self._engine = engine
        self._context = context
        self._flows = FlowRanges(keys.CHANGED)
        self._since = 0.0
        self._versions: set[tuple[object, ...]] = set()  # of the flows of all engines
        self._mismatches: dict[tuple[object, ...], float] = {}  # with the time of each

    def note_mismatch(self, head: Head) -> None:
        """Note that a job does not match the code of this engine."""
        self._mismatches[self._mismatch_key(head)] = self._claimer.connection.now()

    def _mismatch_key(self, head: Head) -> tuple[object, ...]:
        return head.nonce, head.steps_done, self._claimer.flow_of(head)

    def ranges(self) -> list[Range]:
        """Return ranges that are empty while there is no such job."""
        return [keys.under(keys.CHANGED, 1)]

    async def retry(self) -> float | Idle:
        """Try the jobs that have paused since the last call. Returns the seconds until the next."""
        connection = self._claimer.connection
        versions = {
            tuple(each) for lease in self._claimer.leases.peers.leases for each in lease.flows
        }
        if versions != self._versions:  # older jobs may now be for this engine
            self._versions = versions
            self._since = 0.0
        since = self._since
        now = connection.now()
        is_complete = True
        flows = self._flows
        flows.set_flows(self._claimer.flow_names())
        found = None
        while found is None:
            gaps = await self._claimer.read(flows.gaps())
            found = flows.take_gaps(gaps.rows)
        prefixes = flows.in_use.values()
        if not prefixes:
            return Idle(_EVERY_S)
        ranges = [Range(each + keys.time(since), keys.after(each)) for each in prefixes]
        firsts = await self._claimer.read([each._replace(limit=1) for each in ranges])
        for wanted in (each for each, rows in zip(ranges, firsts.rows, strict=True) if rows):
            async for rows in connection.scan(wanted, 100):
                for job in await self._claimer.jobs(unpack(row.value)[0] for row in rows):
                    if job is not None:
                        is_complete &= await self._try(job)
        if is_complete:
            self._since = now - _LATE_S
            self._mismatches = {
                key: at for key, at in self._mismatches.items() if at > now - 2 * _LATE_S
            }
        return Idle(_EVERY_S) if is_complete else _EVERY_S

    async def _try(self, job: JobRows) -> bool:
        """Continue a job if it matches. Returns False if it has to be retried."""
        head = job.head
        flow = self._claimer.flow_of(head)
        is_changed = head.pause_reason == "flow-changed"
        if flow is None or not is_changed or self._mismatch_key(head) in self._mismatches:
            return True
        if not self._claimer.capacity.takes_jobs:
            return False
        pause = await check_job(self._claimer.connection, self._engine, flow, head, self._context)
        if pause is not None:
            self.note_mismatch(head)
        elif (claimed := self._claimer.claim(job)) is None:
            return False
        elif await claimed:
            self._report.continued(head)
        return True
