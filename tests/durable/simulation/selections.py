"""The scenario of many jobs: they are submitted, suspended, cancelled, resumed and deleted by
filters, while engines crash and the store fails.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from functools import partial

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.jobs import FINISHED, STATUSES
from holon_actors.persistence.rows import Head, keys, life_cycle
from tests.durable.simulation.cluster import Cluster
from tests.durable.simulation.jobs import _patiently as patiently
from tests.durable.simulation.referee import Referee

_TAGS = ("x", "y", "z")
_PLANS = (
    "quick",
    "quick",
    "sleep",
    "fail",
    "output",
    "parent of quick",
    "parent of parent of fail",
)
_LATE_COMMITS_S = 60  # after which the commits that have failed are no longer applied
_ENDS_WITHIN_S = 200


def _pick(sim, *choices):
    return choices[sim.draw("selections", len(choices))]


def _job(places):
    failed = set()

    @flow
    async def work(plan):
        await asyncio.sleep(0.3)
        job_id = flows.current_call().job_id
        if plan == "output":
            flows.set_progress(1)
            flows.emit("text")
        elif plan == "fail" and job_id not in failed:
            failed.add(job_id)
            raise ValueError(plan)

    @flow(durable=True, key_concurrency=places)
    async def job(number, plan):
        if plan == "sleep":
            await flows.sleep(3)
        elif plan.startswith("parent of "):
            await flows.child(job)(number, plan.removeprefix("parent of "))
        await work(plan)

    return job


class _Scenario:
    def __init__(self, sim):
        self.sim, self.pick = sim, partial(_pick, sim)
        self.referee = Referee(sim)
        self.nodes = [f"node-{at}" for at in range(self.pick(1, 2, 3))]
        registered = [_job(self.pick(None, 1, 2))]
        slots = self.pick(2, 200)
        self.cluster = Cluster(sim, self.referee, registered, max_concurrency=slots)
        self.submitted = {}  # the tag of each job, by its id

    def heads(self):
        rows = self.sim.store().table.read(0.0, [keys.under(b"j")], []).rows[0]
        heads = (Head.of(row.value) for row in rows if row.key.endswith(b"\x00h"))
        return {head.id: head for head in heads}

    async def with_faults(self, *work):
        await asyncio.gather(*work, self.cluster.disturb(self.pick(0, 3, 8)))
        await asyncio.sleep(_LATE_COMMITS_S)

    async def submit_and_stop(self, tag):
        """Submit the jobs of a tag. Those of "x" are cancelled, and the others resumed."""
        pick, client = self.pick, DurableEngine(self.sim.store(), retention="1h")
        inputs = [[number, pick(*_PLANS)] for number in range(pick(2, 6))]
        options = {"id": lambda each: f"{tag}-{each[0]}", "key": pick(None, tag), "tags": tag}
        jobs = await patiently(client.submit_many, "job", inputs, **options)
        self.submitted.update((job.id, tag) for job in jobs)
        await patiently(client.send_event, jobs[0].id, "unread")
        await asyncio.sleep(pick(0, 0.2, 1, 3))
        if tag != "x":
            await patiently(client.resume_all, tag=tag)
            return
        await patiently(client.cancel_all, tag=tag)
        heads = self.heads()
        for head in (heads[job.id] for job in jobs):
            is_asked = keys.messages(head.id, head.nonce) in self.sim.store().table.rows
            assert head.status in FINISHED or head.stopping or is_asked, f"{head.id} continues"

    async def suspend_for_a_while(self):
        client = self.cluster.client
        await asyncio.sleep(self.pick(0, 0.5, 2))
        await patiently(client.suspend, "job")
        if self.pick(False, True):
            await asyncio.sleep(self.pick(0.1, 2))
            await patiently(client.unsuspend, "job")

    async def finish(self):
        client = self.cluster.client
        if await client.suspended():
            for head in self.heads().values():
                may_wait = (
                    head.status in FINISHED
                    or head.has_children
                    or not life_cycle.is_in_progress(head)
                )
                assert may_wait, f"{head.id} has started, and does not continue"
        await client.unsuspend("job")
        end = self.sim.time() + _ENDS_WITHIN_S
        while left := [head for head in self.heads().values() if _is_open(head)]:
            assert self.sim.time() < end, f"jobs do not end: {left}"
            for tag in _TAGS[1:]:
                await client.resume_all(tag=tag, force=True)
            await asyncio.sleep(1)

    async def check_lists(self):
        client = self.cluster.client
        heads = self.heads().values()
        assert {head.id: head.tags[0] for head in heads if not head.parent} == self.submitted
        tagged = Counter((head.tags[0], head.status) for head in heads)
        keyed = Counter((head.key, head.status) for head in heads)
        for each in ((tag, status) for tag in _TAGS for status in STATUSES):
            assert await client.count(tag=each[0], status=each[1]) == tagged[each]
            assert await client.count(key=each[0], status=each[1]) == keyed[each]

    async def delete(self, tag):
        """Delete the jobs of a tag. The first attempt is interrupted, as by a crash."""
        client = DurableEngine(self.sim.store())
        filters = self.pick({"tag": tag}, {"tag": tag, "flow": "job"})
        with suppress(TimeoutError):
            async with asyncio.timeout(self.pick(0.001, 0.005, 0.02, 0.3)):
                await patiently(client.delete_all, **filters)
        await patiently(client.delete_all, **filters)
        assert await patiently(client.count, **filters) == 0
        self.submitted = {job: each for job, each in self.submitted.items() if each != tag}


def _is_open(head):
    needs_resume = head.status == "failed" and head.parent is None and head.tags != ["x"]
    return head.status not in FINISHED or needs_resume


async def random_selections(sim):
    """No acknowledged job is lost, the lists agree with the jobs, and deleted ones leave no row."""
    scenario = _Scenario(sim)
    with scenario.referee.watching_the_log():
        for node in scenario.nodes:
            scenario.cluster.start(node)
        callers = map(scenario.submit_and_stop, _TAGS)
        await scenario.with_faults(*callers, scenario.suspend_for_a_while())
        await scenario.finish()
        await scenario.check_lists()
        for tags in (("x", "x", "y"), ("z",)):
            await scenario.with_faults(*map(scenario.delete, tags))
            await scenario.check_lists()
        for node in scenario.nodes:
            await scenario.cluster.stop(node)
    scenario.referee.check()
    of_engines = keys.LEASES, keys.LEASES_CHANGED, keys.DECLARED_FLOWS
    left = [key for key in sim.store().table.rows if not key.startswith(of_engines)]
    assert not left, f"deleted jobs have left rows: {left}"
