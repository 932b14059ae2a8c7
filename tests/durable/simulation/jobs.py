"""The scenario of random jobs under random faults."""

# ruff: noqa: ASYNC110  # the time is virtual

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import count

from holon_actors.distributed.errors import JobCancelled, JobTimeout
from holon_actors.durable import StoreUnavailable
from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import keys
from holon_actors.serving.errors import OutcomeUnknown
from tests.durable.simulation.cluster import LEASE_S, Cluster
from tests.durable.simulation.programs import Programs
from tests.durable.simulation.referee import Referee

_ENDS_WITHIN_S = 900.0  # after the last fault


async def random_jobs(sim, leaf=None):
    """Run some jobs of a random flow to their end, and check all guarantees."""
    referee = Referee(sim)
    has_faults = referee.has_faults = sim.draw("has faults", 5) > 0
    programs = Programs(sim, referee, has_faults=has_faults, leaf=leaf)
    part = programs.job()
    registered = [part.flow, *programs.children]
    cluster = Cluster(sim, referee, registered, max_concurrency=programs.pick(200, 200, 2))
    try:
        with referee.watching_the_log():
            await _Run(cluster, programs, part).run(has_faults)
    except BaseException as error:
        error.add_note(f"the flow: {part.text}")
        raise


async def takeover(sim):
    """Crash an engine at a random moment, and check how soon others have its jobs."""
    referee = Referee(sim)
    programs = Programs(sim, referee, has_faults=True)
    cluster = Cluster(sim, referee, [programs.job().flow, *programs.children])
    for node in ("a", "b", "c"):
        cluster.start(node)
    for at in range(4):
        referee.stored.add(repr(at))
        await cluster.client.submit("job", at)
    await asyncio.sleep(0.3 + sim.draw("until the crash", 200) / 100)
    engines = {engine._runner.id: node for node, engine in cluster.engines.items()}
    owners = [head.owner for head in referee.unfinished if head.owner is not None]
    dead = cluster.pick(*owners or engines)
    sim.crash(engines[dead])
    await asyncio.sleep(LEASE_S + 2)
    assert dead not in [head.owner for head in referee.unfinished]
    assert not [head for head in referee.unfinished if head.has_crashed and head.owner is None]
    referee.check()


class _Run:
    def __init__(self, cluster, programs, part):
        self.cluster, self.programs, self.part = cluster, programs, part
        self.sim, self.referee, self.client = cluster.sim, cluster.referee, cluster.client
        self.pick = cluster.pick

    async def run(self, has_faults):
        nodes = [f"node-{at}" for at in range(self.pick(2, 2, 3))]
        for node in nodes:
            self.cluster.start(node)
        callers = [asyncio.create_task(self._call(f"job-{n}")) for n in range(self.pick(1, 2, 3))]
        if has_faults:
            await self.cluster.disturb(self.pick(2, 5, 10))
        await self._until_finished(callers)
        for node in nodes:
            await self.cluster.stop(node)
        await self._check_retention(nodes[0])
        self.referee.check()

    async def _until_finished(self, callers):
        referee, end = self.referee, self.sim.time() + _ENDS_WITHIN_S
        while referee.unfinished or not all(each.done() for each in callers):
            referee.check()
            for caller in (each for each in callers if each.done()):
                caller.result()
            for head in (each for each in referee.unfinished if each.status == "paused"):
                assert head.pause_reason == "poison", f"{head.id} has paused: {head.error}"
                assert any(each.crashes >= 5 for each in referee.records_of(head.id))
                await self.client.resume(head.id, force=True)
            assert self.sim.time() < end, f"jobs do not end: {referee.unfinished}"
            await asyncio.sleep(0.25)
        await asyncio.gather(*callers)

    async def _check_retention(self, node):
        await asyncio.sleep(3_700)
        self.cluster.start(node)
        await asyncio.sleep(1.5)
        await self.cluster.stop(node)
        # The rows of global limits, of a fleet and of flows stay, and do not grow with the jobs.
        kept = keys.slots("")[:1], b"vd", b"vr", b"ve", b"vf"
        left = [key for key in self.referee.table.rows if not key.startswith(kept)]
        assert not left, f"rows are left after the retention: {left}"

    # --- callers ---

    async def _call(self, job_id):
        value, plan = self.pick(1, 2), self.pick("", "resume", "cancel", "timeout")
        self.referee.stored.add(repr(value))
        timeout = self.pick(0.3, 1, 4) if plan == "timeout" else None
        await _patiently(self.client.submit, "job", value, id=job_id, timeout=timeout)
        others = [asyncio.create_task(self._send(job_id, name)) for name in self.programs.events]
        allowed = set(self.part.outcomes(value))
        if plan == "cancel":
            await asyncio.sleep(self.sim.draw("until the cancel", 300) / 100)
            await _patiently(self.client.cancel, job_id)
        allowed |= {"cancel": {JobCancelled}, "timeout": {JobTimeout}}.get(plan, set())
        outcome = await self._outcome(job_id, allowed)
        if (plan == "resume" and isinstance(outcome, type)) or outcome is JobTimeout:
            await self._resume(job_id)
            # A step that the failure has cancelled may have taken effect.
            allowed |= {OutcomeUnknown} if self.programs.has_steps_to_run_once else set()
            await self._outcome(job_id, allowed)
        for task in others:
            task.cancel()

    async def _resume(self, job_id):
        self.programs.is_repaired = True
        try:
            await self.client.resume(job_id)
        except ConfigError, StoreUnavailable:
            self.referee.forced.add(job_id)
            with suppress(ConfigError):  # the first one has taken effect, and the job is done
                await _patiently(self.client.resume, job_id, force=True)

    async def _outcome(self, job_id, allowed):
        while self.referee.heads[job_id] in self.referee.unfinished:
            await asyncio.sleep(0.1)
        try:
            outcome = shown = await _patiently(lambda: self.client.job(job_id))
        except Exception as error:  # noqa: BLE001  # the outcome of the job
            outcome, shown = type(error), error
        assert outcome in allowed, f"{job_id} ends with {shown!r}, and not one of {allowed}"
        return outcome

    async def _send(self, job_id, name):
        """Send the numbers from 0 on. With a key, each is sent twice."""
        has_keys = self.pick(True, False)
        await asyncio.sleep(self.pick(0, 0, 0, 1, 1, 4, 4, 55))
        for number in count():
            key = str(number) if has_keys else None
            while not await _patiently(self.client.send_event, job_id, name, number, key):
                await asyncio.sleep(1)  # it may be resumed
            if has_keys:
                await _patiently(self.client.send_event, job_id, name, number, key)
            await asyncio.sleep(self.pick(0, 0.5, 2))


async def _patiently(method, *arguments, **options):
    while True:
        with suppress(StoreUnavailable):
            return await method(*arguments, **options)
