"""The scenarios of jobs with keys: their limits, their order, and the turns of their queues."""

# ruff: noqa: ASYNC110  # the time is virtual

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress
from functools import partial

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, StoreUnavailable
from holon_actors.durable.rows.layouts import Head
from holon_actors.errors import ConfigError
from holon_actors.flows.rates import parse_rate
from holon_actors.jobs import FINISHED
from tests.durable.simulation.cluster import Cluster
from tests.durable.simulation.jobs import _patiently as patiently
from tests.durable.simulation.referee import Referee, Rules

_ENDS_WITHIN_S = 150.0
_JITTER_S = 0.01  # between the admission of a job and its start, without faults


class QueueReferee(Referee):
    """Checks the rules of keys on every commit."""

    def __init__(self, sim):
        super().__init__(sim)
        self.places = self.rate = None
        self.follows = {}  # by job: those whose submits had returned when its own began
        self.starts = defaultdict(list)  # times, by key

    def _job_written(self, write, writer):
        head = Head.of(write.value)
        before = self.heads.get(head.id)
        super()._job_written(write, writer)
        is_start = head.has_started and not (before and before.has_started)
        if head.key is not None and is_start:
            self.starts[head.key].append(self.sim.time())
        if head.key is not None and head.parent is None:
            self._check_queue(head.key)
            if is_start:
                self._check_order(head)

    def _observe(self, writes):
        applied = super()._observe(writes)
        for write, is_applied in zip(writes, applied, strict=True):
            for key, value in write.puts if is_applied and write.key.startswith(b"d") else ():
                if key.startswith(b"j") and key.endswith(b"\x00h"):
                    self._job_written(write._replace(key=key, value=value), None)
        return applied

    def _of_queue(self, key):
        return [each for each in self.unfinished if each.key == key and each.parent is None]

    def _check_queue(self, key):
        jobs = self._of_queue(key)
        # A job that is resumed has started before, and waits for a place again.
        started = [each.id for each in jobs if each.has_started and not each.needs_place]
        self.require(len(started) <= (self.places or len(started)), f"{started} exceed the places")
        unique = [each.id for each in jobs if each.is_unique and not each.has_started]
        self.require(len(unique) <= 1, f"{unique} are queued together")

    def _check_order(self, head):
        earlier = self.follows.get(head.id, ())
        for each in self._of_queue(head.key) if self.places == 1 else ():
            is_before = each.id in earlier and each.priority >= head.priority
            self.require(each.has_started or not is_before, f"{head.id} overtakes {each.id}")

    def check_rate(self):
        for key, times in self.starts.items() if self.rate else ():
            rate, paced_until = parse_rate(self.rate), 0.0
            for at in times:
                self.require(
                    paced_until - rate.burst_s <= at + _JITTER_S, f"{key} exceeds its rate"
                )
                paced_until = max(paced_until, at) + rate.distance_s


def _pick(sim, *choices):
    return choices[sim.draw("queues", len(choices))]


def _job(referee, pick):
    """Return a flow with random limits. Its input says what a job does."""
    referee.places, referee.rate = pick(None, 1, 1, 2), pick(None, None, "2/s", "3/5s")
    limit = pick({}, {}, {"max_concurrency": 1}, {"global_concurrency": 2})
    referee.rules["work"] = Rules(
        most=limit.get("global_concurrency"), most_per_engine=limit.get("max_concurrency")
    )
    failed = set()

    @flow(**limit)
    async def work(plan):
        with referee.running("work", plan):
            await asyncio.sleep(1.5 if plan == "slow" else 0.1)
        job_id = flows.current_call().job_id
        if plan == "fail" and job_id not in failed:
            failed.add(job_id)
            raise ValueError(plan)

    @flow(durable=True, key_concurrency=referee.places, key_rate=referee.rate)
    async def job(plan):
        if plan == "sleep":
            await flows.sleep(2)
        elif plan.startswith("parent of "):
            await flows.child(job)(plan.removeprefix("parent of "))
        await work(plan)

    return job


_PLANS = ("quick", "quick", "slow", "sleep", "fail", "parent of quick", "parent of fail")


async def random_queues(sim):
    """Submit, replace, cancel and resume jobs with keys under faults, and check all rules."""
    referee = QueueReferee(sim)
    referee.stored.update(map(repr, _PLANS))
    pick = partial(_pick, sim)
    cluster = Cluster(sim, referee, [_job(referee, pick)], max_concurrency=pick(1, 3, 200))
    nodes = [f"node-{at}" for at in range(pick(1, 2, 3))]
    has_faults = pick(False, True, True)
    with referee.watching_the_log():
        for node in nodes:
            cluster.start(node)
        returned = []
        callers = [_call(cluster, f"client-{at}", returned) for at in range(pick(1, 2, 3))]
        await asyncio.gather(*callers, *([cluster.disturb(pick(2, 6))] if has_faults else []))
        await _until_finished(cluster)
        if not has_faults:
            referee.check_rate()
        await _check_retention(cluster, nodes)
    referee.check()


async def _call(cluster, name, returned):
    """Submit some jobs, and cancel a few of them."""
    sim, pick, referee = cluster.sim, cluster.pick, cluster.referee
    client = DurableEngine(sim.store(), retention="1h")
    for number in range(pick(3, 6)):
        job_id, plan, key = f"{name}-{number}", pick(*_PLANS), pick("a", "a", "b", None)
        options = {"key": key, "priority": pick(0, 0, 0, 1), "delay": pick(0, 0, 0, 1)}
        if key is not None and not pick(True, True, False):
            options["if_queued"] = pick("skip", "replace")
        else:
            options["id"] = job_id
            referee.follows[job_id] = () if options["delay"] else tuple(returned)
        job = await patiently(client.submit, "job", plan, **options)
        if "id" in options and not options["delay"]:
            returned.append(job_id)
        await asyncio.sleep(pick(0, 0, 0.001, 0.2, 1))
        if pick(False, False, False, True):
            await patiently(client._jobs.cancel, job.id)


async def _until_finished(cluster):
    referee, sim = cluster.referee, cluster.sim
    end = sim.time() + _ENDS_WITHIN_S
    while left := [
        head
        for head in referee.heads.values()
        if head.status not in FINISHED or (head.status == "failed" and head.parent is None)
    ]:
        referee.check()
        assert sim.time() < end, f"jobs do not end: {left}"
        for head in (each for each in left if each.status in ("failed", "paused")):
            with suppress(ConfigError, StoreUnavailable):
                await cluster.client.resume(head.id, force=True)
        await asyncio.sleep(1)


async def _check_retention(cluster, nodes):
    await asyncio.sleep(10)
    for node in nodes:
        await cluster.stop(node)
    await asyncio.sleep(3_700)
    cluster.start(nodes[0])
    await asyncio.sleep(3)
    await cluster.stop(nodes[0])
    # The rows of global limits stay, and their number does not grow.
    left = [key for key in cluster.referee.table.rows if not key.startswith((b"g", b"v"))]
    assert not left, f"rows are left after the retention: {left}"


async def turns_of_queues(sim):
    """Flood one queue, and check how many of its steps start while a job of another one waits."""
    started = []
    pick = partial(_pick, sim)
    slots, engines = pick(1, 2, 4), pick(1, 2)
    shape = pick("jobs", "steps", "fan-out", "limit")

    @flow(max_concurrency=1 if shape == "limit" else None)
    async def work(name):
        started.append(name[0])
        await asyncio.sleep(2)

    @flow(durable=True)
    async def job(name):
        steps = [work([name, at]) for at in range(60 if shape == "fan-out" and name == "a" else 1)]
        await asyncio.gather(*steps)
        for at in range(20 if shape == "steps" and name == "a" else 0):
            await work([name, -at])

    cluster = Cluster(sim, Referee(sim), [job], max_concurrency=slots)
    for at in range(engines):
        cluster.start(f"node-{at}")
    flood, other, priority = pick(("a", "b", 0), (None, "b", 0), ("a", None, 0), (None, None, 1))
    for _ in range(engines if shape == "fan-out" else 60):
        await cluster.client.submit("job", "a", key=flood)
    await asyncio.sleep(3 + sim.draw("until the submit", 400) / 100)
    before = len(started)
    await cluster.client.submit("job", "b", key=other, priority=priority)
    while "b" not in started:
        await asyncio.sleep(0.5)
    passed = started.index("b") - before
    # With one slot, a job of many steps has only its share, and its queue may have the next turn.
    most = 3 * slots * engines + (
        42 * engines if (shape, slots, priority) == ("steps", 1, 0) else 0
    )
    assert passed <= most, f"{passed} steps start while a job waits: {shape}, {flood}, {other}"
