"""The scenarios of jobs with keys: their limits, their order, and the turns of their queues."""

# ruff: noqa: ASYNC110  # the time is virtual

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from itertools import count
from math import inf

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, JobNotFound, StoreUnavailable
from holon_actors.errors import ConfigError
from holon_actors.jobs import FINISHED
from holon_actors.persistence.rows import Head, keys
from holon_actors.testing._run.guard import EPOCH_NS
from tests.durable.simulation.cluster import Cluster
from tests.durable.simulation.jobs import _patiently as patiently
from tests.durable.simulation.queue_model import Deploy, QueueModel, Submit
from tests.durable.simulation.referee import Referee, Rules

_ENDS_WITHIN_S = 300.0
_STEP_PLANS = ("quick", "quick", "slow", "fail")
_PLANS = (*_STEP_PLANS, "sleep", "charge", "child quick", "child charge fail")
_LIMITS = (
    {},
    {"max_concurrency": 1},
    {"global_concurrency": 1},
    {"global_concurrency": 2},
    {"global_rate": "1/s"},
    {"max_concurrency": 1, "global_concurrency": 2, "global_rate": "2/3s"},
)


class QueueReferee(Referee):
    """Also follows the jobs that `if_queued` stores, and those that are deleted."""

    def __init__(self, sim, on_failure):
        super().__init__(sim)
        self._on_failure = on_failure

    def _observe(self, writes):
        applied = super()._observe(writes)
        for write, is_applied in zip(writes, applied, strict=True):
            for key, value in write.puts if is_applied and write.key.startswith(b"d") else ():
                if key.startswith(b"j") and key.endswith(b"\x00h"):
                    self._job_written(write._replace(key=key, value=value), None)
        for job_id in [each for each in self.heads if keys.head(each) not in self.table.rows]:
            del self.heads[job_id]
            for place in [each for each in self.records if each[0] == job_id]:
                self._finished_keys.pop(self.records.pop(place).key, None)
        self._check_uniqueness()
        return applied

    def _job_written(self, write, writer):
        head = Head.of(write.value)
        if head.status == "failed" and head.parent is None:
            self._on_failure(head.id)
        before = self.heads.get(head.id)
        if writer is None and before and before.is_unique and not self.records_of(before.id):
            before.owner = None  # "replace" takes a job that has not started from its owner
        super()._job_written(write, writer)

    def _check_uniqueness(self):
        """Unlike the check of the model, this one also holds under faults."""
        recorded = {job_id for job_id, *_ in self.records}
        queued = [each for each in self.unfinished if each.is_unique and each.id not in recorded]
        found = [each.key for each in queued if each.owner is None and not each.stopping]
        self.require(len(found) == len(set(found)) or not self.has_faults, "two jobs are unique")


def _pick(sim, *choices):
    return choices[sim.draw("queues", len(choices))]


class _Queues:
    """Engines, clients and an operator. The input of a job has a token, and the words of a plan."""

    def __init__(self, sim, fixed):
        self.sim, self.fixed, self.pick = sim, fixed, partial(_pick, sim)
        self.referee = QueueReferee(sim, self._note_failure)
        self.referee.has_faults = self.has_faults = self.choose("has_faults", False, True)
        self.model = QueueModel(has_faults=self.has_faults)
        self.nodes = [f"node-{at}" for at in range(self.choose("engines", 1, 2, 3))]
        self.plans = self.choose("plans", _STEP_PLANS, _PLANS, _PLANS)
        # A submit that is repeated after a fault must still find its job.
        retention = "1h" if self.has_faults else self.choose("retention", "1h", 10)
        options = {"max_concurrency": self.pick(1, 3, 200), "retention": retention}
        self.cluster = Cluster(sim, self.referee, [], **options)
        self.tokens = count()
        self.failed = set()

    def choose(self, name, *choices):
        return self.fixed[name] if name in self.fixed else self.pick(*choices)

    # --- the application ---

    def deploy(self, is_last):
        """Start the engines with random limits."""
        places = self.choose("places", None, 1, 1, 2)
        rate = self.choose("rate", None, None, "2/s", "3/5s", "1/2s")
        rate = rate if is_last else self.choose("first_rate", rate, rate, "2/h")
        limit = self.choose("limit", *_LIMITS)
        most, per_engine = limit.get("global_concurrency"), limit.get("max_concurrency")
        is_serial = len(self.nodes) == 1 and 1 in (most, per_engine)
        self.model.deploys.append(Deploy(self.sim.time(), places, rate, is_serial))
        rules = Rules(most=most, most_per_engine=per_engine, rate=limit.get("global_rate"))
        self.referee.rules["work"] = rules
        self.referee._start_times.clear()
        self.cluster.flows = [self._flow(limit, key_concurrency=places, key_rate=rate)]
        for node in self.nodes:
            self.cluster.start(node)

    def _flow(self, limit, **of_key):
        @flow(**limit)
        async def work(plan):
            await self._work(plan)

        @flow(idempotent=False)
        async def charge(plan):
            self.model.charges[self._note_step(plan)] += 1
            await asyncio.sleep(0.3)

        @flow(durable=True, **of_key)
        async def job(plan):
            if "child" in plan and "/" not in flows.current_call().job_id:
                try:
                    await flows.child(job)(plan)
                except ValueError:
                    await flows.sleep(12)  # the child may expire
                    raise
            elif "sleep" in plan:
                await flows.sleep(2)
            elif "charge" in plan:
                await charge(plan)
            await work(plan)

        return flow(self._work, name="job", **limit, **of_key) if self.plans is _STEP_PLANS else job

    def _note_step(self, plan):
        name = flows.current_call().job_id.split("/")[0]
        job = self.model.jobs[name]
        if job.began == inf:
            job.began, job.token = self.sim.time(), plan.split()[0]
            job.starts_with_step = "child" not in plan and "sleep" not in plan
            job.starts_at_limit = job.starts_with_step and "charge" not in plan
        self.referee.require(job.token == plan.split()[0], f"{name} has run with two inputs")
        return name

    def _note_failure(self, name):
        """A failed job gives up its place. No step sees a failure with `OutcomeUnknown`."""
        job = self.model.jobs[name]
        job.ended = min(job.ended, self.sim.time())

    async def _work(self, plan):
        name = self._note_step(plan)
        with self.referee.running("work", plan):
            await asyncio.sleep(3 if "slow" in plan else 0.1)
        job = self.model.jobs[name]
        if "fail" in plan or name == flows.current_call().job_id:
            job.ended = min(job.ended, self.sim.time())
        if "fail" in plan and name not in self.failed:
            self.failed.add(name)
            raise ValueError(plan)

    # --- clients ---

    async def call(self):
        """Submit jobs, alone and in bursts, and cancel a few of them."""
        pick, client = self.pick, DurableEngine(self.sim.store(), retention="1h")
        for _ in range(pick(3, 6)):
            key = pick("a", "a", "b", None)
            submit = partial(self._submit, client, key)
            how = self.choose("how", "one", "one", "one", "same time", "burst") if key else "one"
            if how == "burst":
                burst = [submit(if_queued=pick("skip", "replace")) for _ in range(pick(1, 2, 5))]
                ids = await asyncio.gather(*burst)
            elif how == "same time":
                due = self.sim.time() // 2 * 2 + 3
                ids = [await submit(due=due) for _ in range(3)]
            else:
                ids = [await submit()]
            await asyncio.sleep(pick(0, 0, 0.001, 0.2, 1))
            if pick(False, False, False, True):
                job = self.model.jobs[ids[0]]
                job.cancelled = min(job.cancelled, self.sim.time())
                await patiently(client._jobs.cancel, ids[0])

    async def _submit(self, client, key, if_queued=None, due=None):
        token = f"{self.pick(*'xyz')}{next(self.tokens)}"  # ids are in no order
        plan, priority = f"{token} {self.pick(*self.plans)}", self.pick(0, 0, 0, 1)
        self.referee.stored.add(repr(plan))
        delay_s = 0 if due else self.pick(0, 0, 0, 1)
        delay = datetime.fromtimestamp(EPOCH_NS / 1e9 + due, UTC) if due else delay_s
        options = {"key": key, "priority": priority, "delay": delay}
        options |= {"if_queued": if_queued} if if_queued else {"id": token}
        submit = Submit(token, key, priority, if_queued, delay_s, due, self.sim.time())
        job = await patiently(client.submit, "job", plan, **options)
        submit.returned = self.sim.time()
        self.model.jobs[job.id].submits.append(submit)
        return job.id

    # --- the operator ---

    async def suspend(self):
        if self.choose("suspends", False, False, True):
            await asyncio.sleep(self.pick(0, 0.5, 2))
            await patiently(self.cluster.client.suspend, "job")
            since = self.sim.time()
            await asyncio.sleep(self.pick(2, 8))
            self.model.suspensions.append((since, self.sim.time()))
            await patiently(self.cluster.client.unsuspend, "job")

    async def stop(self):
        await asyncio.gather(*map(self.cluster.stop, self.nodes))

    async def until_finished(self):
        """Resume the jobs that stop, and delete some that have finished."""
        referee, client = self.referee, self.cluster.client
        end = self.sim.time() + _ENDS_WITHIN_S
        while left := [
            head
            for head in referee.heads.values()
            if head.status not in FINISHED or (head.status == "failed" and head.parent is None)
        ]:
            referee.check()
            assert self.sim.time() < end, f"jobs do not end: {left}"
            with suppress(ConfigError, JobNotFound, StoreUnavailable):
                if self.pick(False, False, True):
                    await client.delete(self.pick(*referee.heads))
            for head in (each for each in left if each.status in ("failed", "paused")):
                with suppress(ConfigError, JobNotFound, StoreUnavailable):
                    await self._resume(head.id)
            await asyncio.sleep(1)

    async def _resume(self, job_id):
        try:
            await self.cluster.client.resume(job_id)
        except ConfigError:
            self.model.forces[job_id.split("/")[0]] += 1
            await self.cluster.client.resume(job_id, force=True)

    async def check_retention(self):
        await asyncio.sleep(10)
        await self.stop()
        await asyncio.sleep(3_700)
        self.cluster.start(self.nodes[0])
        await asyncio.sleep(3)
        await self.cluster.stop(self.nodes[0])
        # The rows of global limits stay, and their number does not grow.
        left = [key for key in self.referee.table.rows if not key.startswith((b"g", b"v"))]
        assert not left, f"rows are left after the retention: {left}"


async def random_queues(sim, **fixed):
    """Submit, replace, cancel, suspend, resume and delete jobs with keys, under faults and deploys,
    and check all rules. `fixed` replaces random choices, by the names that `choose` gets.
    """
    queues = _Queues(sim, fixed)
    pick = queues.pick
    with queues.referee.watching_the_log():
        for is_last in queues.choose("deploys", [True], [False, True]):
            queues.deploy(is_last)
            work = [queues.call() for _ in range(pick(1, 2, 3))]
            work += [queues.cluster.disturb(pick(2, 6))] if queues.has_faults else []
            await asyncio.gather(*work, queues.suspend())
            await (queues.until_finished() if is_last else queues.stop())
        queues.model.check()
        await queues.check_retention()
    queues.referee.check()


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
