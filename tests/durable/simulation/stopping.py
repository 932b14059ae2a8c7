"""The scenario of a random job that is cancelled, terminated and resumed between faults."""

# ruff: noqa: ASYNC110  # the time is virtual

from __future__ import annotations

import asyncio
from contextlib import suppress

from holon_actors.durable import JobCancelled, JobPaused, JobTimeout
from holon_actors.errors import ConfigError
from holon_actors.testing.delays import Exponential
from holon_actors.testing.profiles import StoreProfile
from tests.durable.simulation.cluster import Cluster
from tests.durable.simulation.compensations import Compensations, Declined, RefundFailed, Till
from tests.durable.simulation.ledger import Ledger

_ENDS_WITHIN_S = 3_000.0
_SILENCE_S = 70.0  # without a write; the longest sleep is shorter
_PAUSES_MAX = 4  # several jobs may be about to pause when one is resumed


async def random_stops(
    sim, only=(), plans=("", "cancel", "cancel", "timeout", "terminate", "both")
):
    """Run one job of a random function to its end, and check all guarantees. `only` has the names
    of the kinds of its parts.
    """
    ledger = Ledger(sim)
    programs = Compensations(sim, ledger, only)
    job, text = programs.job()
    slots = programs.pick(1, 2, 200)
    cluster = Cluster(
        sim, ledger, [job, *programs.children], entities=[Till], max_concurrency=slots
    )
    plan = programs.pick(*plans)
    try:
        with ledger.watching_the_log():
            await _Run(cluster, ledger).run(plan)
    except BaseException as error:
        error.add_note(f"the plan: {plan!r}, with {slots} slots; the function: {text}")
        raise


class _Run:
    def __init__(self, cluster, ledger):
        self.cluster, self.ledger = cluster, ledger
        self.sim, self.client, self.pick = cluster.sim, cluster.client, cluster.pick

    async def run(self, plan):
        if self.pick(False, True):
            self.sim.store().profile = StoreProfile(delay=Exponential(self.pick(0.001, 0.03)))
        nodes = [f"node-{at}" for at in range(self.pick(1, 2))]
        for node in nodes:
            self.cluster.start(node)
        await asyncio.sleep(1)
        self.ledger.is_stopped = plan == "timeout"
        timeout = self.pick(0.3, 1, 2.5) if plan == "timeout" else None
        await self.client.submit("job", id="job", timeout=timeout)
        faults = asyncio.gather(*map(self._disturb, nodes))
        _, outcome = await asyncio.gather(self._stop(plan), self._outcome())
        outcome = await self._after_pauses(outcome)
        self.ledger.check_compensations()
        if self.ledger.heads["job"].status == "failed":
            await self._resume(outcome)
        await faults
        self.ledger.check()

    async def _until_a_random_turn(self):
        """Wait for some time, or for one of the next writes of a job, and then some turns."""
        if self.pick(False, True):
            await asyncio.wait([self.ledger.after_writes(self.pick(1, 2, 4, 8))], timeout=3)
        else:
            await asyncio.sleep(self.sim.draw("seconds", 300) / 100)
        for _ in range(self.sim.draw("turns", 12)):
            await asyncio.sleep(0)

    # --- faults ---

    async def _disturb(self, node):
        cluster = self.cluster
        for _ in range(self.pick(0, 0, 1, 2, 4)):
            await self._until_a_random_turn()
            engine, fault = cluster.engines[node], self.pick("crash", "shutdown", "evict")
            if fault == "evict":
                for run in tuple(engine._runner.runs.values()) if engine.state == "running" else ():
                    engine._runner.context.copy().run(run.release)
                continue
            if fault == "crash":
                self.sim.crash(node)
            else:
                await cluster.stop(node, self.pick(0.0, 0.0, 0.2, 10.0))
            self.ledger.gone.add(engine)
            await asyncio.sleep(self.pick(0.001, 1))
            cluster.start(node)
            while cluster.engines[node] is engine or cluster.engines[node].state != "running":
                await asyncio.sleep(0.05)

    # --- the operator ---

    async def _stop(self, plan):
        ledger, client = self.ledger, self.client
        if plan in ("cancel", "both"):
            await self._until_a_random_turn()
            ledger.is_stopped = True
            await asyncio.gather(*(client._jobs.cancel("job") for _ in range(self.pick(1, 2))))
        if plan in ("terminate", "both"):
            await self._until_a_random_turn()
            ledger.is_stopped = ledger.is_terminated = True
            await asyncio.gather(*(client.terminate("job") for _ in range(self.pick(1, 2))))
            ledger.require(not ledger.unfinished, f"terminate has left {ledger.unfinished}")

    async def _outcome(self):
        """Return the error of the job's caller, or None."""
        waiting = asyncio.ensure_future(self.client.job("job"))
        end = self.sim.time() + _ENDS_WITHIN_S
        while not waiting.done():
            self.ledger.check()
            assert self.sim.time() < end, f"jobs do not end: {self.ledger.unfinished}"
            progress = [waiting, self.ledger.after_writes(1)]
            done, _ = await asyncio.wait(
                progress, timeout=_SILENCE_S, return_when="FIRST_COMPLETED"
            )
            assert done, f"jobs do not end: {self.ledger.unfinished}"
        self.ledger.check()
        error = waiting.exception()
        expected = (Declined, RefundFailed, JobPaused, JobCancelled, JobTimeout)
        other = error and ExceptionGroup("", [error]).split(expected)[1]
        assert other is None, f"the job fails with {error!r}"
        return error

    async def _after_pauses(self, outcome):
        if isinstance(outcome, JobPaused):
            outcome = await self._outcome()  # a request may have come since
        for _ in range(_PAUSES_MAX):
            if not isinstance(outcome, JobPaused):
                return outcome
            self.ledger.are_pauses_repaired = True
            self.ledger.note_resume()
            with suppress(ConfigError):  # it may have finished by now
                await self.client.resume("job")
            outcome = await self._outcome()
        raise AssertionError(f"the job stays paused: {outcome}")

    async def _resume(self, error):
        ledger = self.ledger
        head = ledger.heads["job"]
        if ledger.is_terminated:
            return
        ledger.is_repaired = ledger.are_pauses_repaired = True
        ledger.note_resume()
        await self.client.resume("job", force=True)
        outcome = await self._outcome()
        if head.stopping == "cancelled":  # it may never receive that, and keep its own error
            is_right = not _has_any(outcome, (RefundFailed, JobPaused))
        else:
            is_right = outcome is None or isinstance(outcome, JobTimeout)
        assert is_right, f"after {error!r}, resume gives {outcome!r}"
        ledger.check_compensations()


def _has_any(error, classes):
    return error is not None and ExceptionGroup("", [error]).subgroup(classes) is not None
