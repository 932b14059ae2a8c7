"""The scenario of retries and of `flows.submit`, with resumes and deletions under faults."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress

from holon_actors import current_call, flow, flows
from holon_actors.durable import StoreUnavailable
from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import Head, JobRecord
from tests.durable.simulation.cluster import Cluster
from tests.durable.simulation.jobs import _patiently as patiently
from tests.durable.simulation.referee import Referee

_ENDS_WITHIN_S = 300.0
_WAIT_S = 0.4


class _Observer(Referee):
    """Counts the jobs that are created and fail. The rules of other scenarios do not apply."""

    def __init__(self, sim):
        super().__init__(sim)
        self.created = defaultdict(set)  # the nonces of submitted jobs, by their tag
        self.failures = defaultdict(list)  # by job: its failed steps whenever it has failed
        self.statuses = {}
        self.failed_steps = defaultdict(set)  # by job

    def _observe(self, writes):
        applied = self._commit(writes)
        for write, is_applied in zip(writes, applied, strict=True):
            for key, value in [*write.puts, (write.key, write.value)] if is_applied else ():
                if value is None or not key.startswith(b"j"):
                    continue
                job, _, rest = key[1:].partition(b"\x00")
                if rest == b"h":
                    self._note(Head.of(value))
                elif rest.startswith(b"r") and (record := JobRecord.of(value)).status == "failed":
                    self.failed_steps[job.decode()].add((record.seq, record.attempts))
        return applied

    def _note(self, head):
        if head.flow == "mail" and not head.is_being_deleted:
            self.created[head.tags[0]].add(head.nonce)
        elif head.flow == "job":
            is_new = self.statuses.get(head.id) != head.status
            if is_new and head.status == "failed":
                self.failures[head.id].append(len(self.failed_steps[head.id]))
            self.statuses[head.id] = head.status


def _flows(starts, retries, last):
    @flow
    async def mail(tag):
        return tag

    @flow
    async def call(name):
        starts[name].append(current_call().attempt)
        await asyncio.sleep(0.05)
        if current_call().attempt < last:
            raise flows.RetryAfter(_WAIT_S)

    @flow(durable=True)
    async def attempt(name):
        kinds = {"plain": {}, "id": {"id": f"{name}-mail"}}
        kinds |= {each: {"key": name + each, "if_queued": each} for each in ("skip", "replace")}
        await asyncio.gather(
            *(flows.submit(mail, 1, tags=[name + kind], **each) for kind, each in kinds.items())
        )
        await call(name)

    return mail, flow(flows.retry(attempt, retries, retry_on=KeyError), name="job")


async def random_retries(sim):
    """Check the numbers of attempts, the attempts after each resume, and that nothing is submitted
    twice although submitted jobs are deleted as soon as they finish.
    """
    observer = _Observer(sim)
    starts = defaultdict(list)
    retries = sim.draw("retries", 7)
    cluster = Cluster(sim, observer, _flows(starts, retries, 2 + sim.draw("failures", 12)))
    names = [f"job-{at}" for at in range(cluster.pick(1, 3))]
    with observer.watching_the_log():
        for at in range(cluster.pick(1, 2, 3)):
            cluster.start(f"node-{at}")
        await asyncio.gather(_operate(cluster, names), cluster.disturb(cluster.pick(3, 10)))
    observer.check()
    created = {tag: len(nonces) for tag, nonces in observer.created.items()}
    assert [*created.values()] == [1] * 4 * len(names), f"jobs by submit: {created}"
    for name in names:
        assert len(set(starts[name])) == len(starts[name]), f"a number repeats: {starts[name]}"
        failures = observer.failures[name]
        expected = [(retries + 1) * (at + 1) for at in range(len(failures))]
        assert failures == expected, f"{name} has failed after {failures} of {retries} retries"
    await asyncio.sleep(15)
    await cluster.client.delete_all(status="done")
    await asyncio.sleep(2)
    left = [key for key in observer.table.rows if key.startswith((b"j", b"m", b"d", b"x"))]
    assert not left, f"rows are left after the deletion: {left}"


async def _operate(cluster, names):
    """Resume failed jobs and delete submitted ones, until all submitters are done."""
    sim, client, statuses = cluster.sim, cluster.client, cluster.referee.statuses
    end = sim.time() + _ENDS_WITHIN_S
    for name in names:
        await patiently(client.submit, "job", name, id=name)
    while left := [name for name in names if statuses[name] != "done"]:
        assert sim.time() < end, f"jobs do not finish: {statuses}"
        with suppress(ConfigError, StoreUnavailable):
            await client.delete_all(flow="mail")
            for name in (each for each in left if statuses[each] in ("failed", "paused")):
                await client.resume(name)
        await asyncio.sleep(0.2)
