"""Random compositions with random isolations behave on an engine as they do in a direct call."""

from __future__ import annotations

import asyncio
import random
import re
from dataclasses import dataclass
from functools import partial

import pytest

from holon_actors import Engine, ExecutionTimeout, failure_path, flow, flows, needs
from holon_actors.durable import DurableEngine
from tests.runtime.patience import HOUR_S, LoopClock
from tests.runtime.sample_stages import journaled, pids_in
from tests.support.soak import runs

IN_PROCESS = ("auto", "auto", "inline", "loop", "thread", "thread")
ANYWHERE = (*IN_PROCESS, "process", "process")


def step(value, number, fails):
    if fails:
        raise LookupError(number)
    return (value * 31 + number) % 1009


@dataclass
class Compositions:
    """Makes compositions from int to int. One function in each may fail, as the error of several
    concurrent async branches depends on their timing.
    """

    rng: random.Random
    isolations: tuple[str, ...]
    resources: tuple[object, ...]
    limited: list[object]  # few, as each has processes of its own
    functions: int = 0
    failing: int = -1
    has_async: bool = False

    def new(self):
        self.functions, self.failing = 0, self.rng.randrange(6)
        self.has_async = self.rng.random() < 0.6
        return self.node(3)

    def function(self):
        self.functions += 1
        run = partial(step, number=self.functions, fails=self.functions == self.failing)
        needed = needs(self.rng.choice(self.resources)) if self.rng.random() < 0.3 else None

        def sync(value, *, _=needed):
            return run(value)

        async def asynchronous(value, *, _=needed):
            await asyncio.sleep(0)
            return run(value)

        isolation = self.rng.choice(self.isolations)
        is_async = self.has_async and isolation != "inline" and self.rng.random() < 0.3
        made = asynchronous if is_async else sync
        return flow(made, name=f"f{self.functions}", isolation=isolation)

    def node(self, depth):
        rng, part = self.rng, partial(self.node, depth - 1)
        if depth == 0 or rng.random() < 0.15:
            return rng.choice(self.limited) if rng.random() < 0.15 else self.function()
        makers = [
            lambda: part() | part(),
            lambda: flows.pipe(part(), part(), part()),
            lambda: flows.parallel([part(), part()]) | sum,
            lambda: flows.split(lambda n: [n, n + 1], [part(), part()]) | sum,
            lambda: flow(lambda n: [n, n + 1, n + 2]) | flows.map(part()) | sum,
            lambda: flows.when(lambda n: n % 2, part(), part()),
            lambda: part().retry(1, delay=0),
            lambda: part().fallback(part()),
            lambda: part().timeout(2 * HOUR_S),
            lambda: part().memoize(ttl=1e-9),
            lambda: part().repeat(2),
            lambda: flows.tap(part()),
            lambda: flow(part(), name="named"),
            lambda: flow(part(), isolation=rng.choice(self.isolations[3:])),
        ]
        if self.has_async:
            makers.append(lambda: flows.map(part()).batch(4, 0))
        if "process" not in self.isolations:
            makers.append(lambda: flow(part(), max_concurrency=rng.randint(1, 2)))
        return rng.choice(makers)()


def compositions(seed, isolations, journal):
    resources = journaled(journal), journaled(journal, "transaction", "call")
    limited = [
        flow(lambda n: n + 1, name="limited", isolation=each, max_concurrency=1)
        for each in ("auto", isolations[-1])
    ]
    return Compositions(random.Random(seed), isolations, resources, limited)


async def outcome_of(call):
    try:
        result = call()
        return await result if hasattr(result, "__await__") else result
    except LookupError as error:
        return error.args, failure_path(error)


def is_idle(engine):
    stats = engine.stats()
    return not (stats.leases or stats.queued or engine._planner.permit_pools._pools)


CASES = [
    pytest.param(IN_PROCESS, runs(1500, quick=150), id="threads"),
    pytest.param(ANYWHERE, runs(300, quick=60), id="processes", marks=pytest.mark.system),
]


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize(("isolations", "count"), CASES)
async def test_the_result_the_error_and_its_path_are_those_of_a_direct_call(
    isolations, count, tmp_path, until
):
    made = compositions(1, isolations, tmp_path / "journal")
    failures = 0
    async with Engine(max_concurrency=2) as engine:
        for case in range(count):
            composition, value = made.new(), made.rng.randrange(100)
            expected = await outcome_of(partial(composition.apply, value))
            submit = partial(engine.submit, composition, value, trace=case % 3 == 0)
            found = await asyncio.gather(*(outcome_of(submit) for _ in range(3)))
            assert found == [expected] * 3, (case, [n.id for n in composition.graph().nodes])
            failures += isinstance(expected, tuple)
        await until(lambda: is_idle(engine))
    assert 0.1 < failures / count < 0.9


@pytest.mark.full
@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize(("isolations", "count"), CASES)
async def test_a_durable_job_has_the_outcome_of_a_direct_call_too(isolations, count, tmp_path):
    journal = tmp_path / "journal"
    made = compositions(3, isolations, journal)
    jobs = [flow(made.new(), name=f"job{case}") for case in range(count // 5)]
    async with DurableEngine(":memory:", jobs) as engine:
        for job in jobs:
            expected = await outcome_of(partial(job.apply, 7))
            found = await outcome_of(partial(engine.execute, job, 7))
            # In a job, the item of a map that fails first counts, whatever its position.
            outcomes = {re.sub(r"map\[\d\]", "map", repr(each)) for each in (found, expected)}
            assert len(outcomes) == 1, [node.id for node in job.graph().nodes]
    assert pids_in(journal, "open") == pids_in(journal, "close")


@pytest.mark.full
@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize(("isolations", "count"), CASES)
async def test_a_cancel_or_timeout_at_any_point_leaves_nothing_behind(
    isolations, count, tmp_path, until, caplog
):
    """The fixtures check for threads and processes."""
    journal, clock = tmp_path / "journal", LoopClock()
    made = compositions(2, isolations, journal)
    tasks, interrupted = asyncio.all_tasks(), 0
    async with Engine(max_concurrency=2) as engine:
        for _ in range(count if "process" not in isolations else count // 4):
            composition = made.new()
            executions = [engine.submit(composition, n, timeout=HOUR_S) for n in range(3)]
            for _iteration in range(made.rng.choice([0, 1, 3, 10, 30, 100])):
                await asyncio.sleep(0)
            if made.rng.random() < 0.5:
                clock.skip(HOUR_S)
            else:
                made.rng.choice(executions).cancel()
            for found in await asyncio.gather(*executions, return_exceptions=True):
                is_interrupted = isinstance(found, asyncio.CancelledError | ExecutionTimeout)
                assert is_interrupted or isinstance(found, int | LookupError), found
                interrupted += is_interrupted
            await until(lambda: is_idle(engine))
    assert interrupted
    assert not [record for record in caplog.records if record.levelname == "ERROR"]
    assert pids_in(journal, "open") == pids_in(journal, "close")
    assert asyncio.all_tasks() <= tasks
