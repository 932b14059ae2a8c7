"""Random programs have the same steps and outcomes on a `TestEngine` and on SQLite in real time.

No program depends on which of two running steps is faster, so each has only one right outcome.
"""

import asyncio
from collections import Counter
from random import Random

import pytest

from holon_actors import blocking, current_call, flow, flows
from holon_actors.testing import TestEngine
from tests.support.soak import runs

SHORT_S = 0.002


class Declined(Exception):
    pass


class Program:
    """A random flow from a number to a number. `calls` has each call of its steps' functions."""

    def __init__(self, seed):
        self.random = Random(seed)
        self.calls, self.events, self.children = [], [], []
        self.is_concurrent = False
        self._names = 0
        self._child_depth = 0
        self.job = self.durable(self.sequence(3), name="job")

    def name(self, kind):
        self._names += 1
        return f"{kind}{self._names}"

    def durable(self, part, name=None):
        async def run(value):
            return await part(value)

        return flow(run, durable=True, name=name or self.name("function"))

    def part(self, depth):
        if depth == 0:
            leaves = self.step, self.step, self.flaky, self.failing, self.sleep, self.event
            return self.random.choice([*leaves, self.missed_event, self.cancelled_wait])()
        nested = self.sequence, self.sequence, self.gather, self.fallback, self.compensated
        return self.random.choice([*nested, self.repeat, self.child])(depth - 1)

    def step(self, fails=lambda value: False):
        name, salt = self.name("step"), self.random.randrange(100)

        def compute(value):
            self.calls.append((name, value))
            flows.emit(name)
            if fails(value):
                raise Declined(name, value)
            return (value * 31 + salt) % 211

        async def compute_async(value):
            return compute(value)

        step = flow(self.random.choice([compute, compute_async]), name=name)
        return lambda value: flows.step(step, value)

    def failing(self):
        return self.step(lambda value: value % 2)

    def flaky(self):
        step = self.durable(self.step(lambda _: current_call().attempt < 3))
        return flows.retry(step, self.random.choice([1, 3, 3]), delay=SHORT_S)

    def sleep(self):
        return flows.sleep(SHORT_S)

    def event(self):
        if self._child_depth:
            return self.step()
        self.events.append(name := self.name("event"))
        return flows.wait_for_event(name, int)

    def missed_event(self):
        wait = flows.wait_for_event("never", int, timeout=SHORT_S)
        return flows.fallback(wait, self.durable(self.step()))

    def cancelled_wait(self):
        return flows.race([flows.sleep("1d") | self.durable(self.step()), self.sleep()])

    def sequence(self, depth):
        return self.durable(self.part(depth)) | self.durable(self.part(depth))

    def fallback(self, depth):
        return flows.fallback(self.durable(self.part(depth)), self.durable(self.part(depth)))

    def repeat(self, depth):
        return flows.repeat(self.durable(self.part(depth)), 2)

    def child(self, depth):
        self._child_depth += 1
        self.children.append(child := self.durable(self.part(depth)))
        self._child_depth -= 1
        return flows.child(child)

    def gather(self, depth):
        self.is_concurrent = True
        parts = [self.durable(self.part(depth)) for _ in range(2)]

        async def run(value):
            results = await asyncio.gather(*(each(value) for each in parts), return_exceptions=True)
            return sum(each for each in results if not isinstance(each, Declined))

        return run

    def compensated(self, depth):
        part, undo = self.part(depth), self.step()

        async def run(value):
            try:
                return await part(value)
            except Declined:
                await undo(value)
                raise

        return run

    def observe(self, engine):
        """Run the job, and return all that must be the same on both engines."""
        engine.suspend("job")  # until it has its events
        job = engine.submit(self.job, 1, id="a")
        for name in self.events:
            for value in range(8):  # enough for three nested repeats
                engine.send_event("a", name, value)
        engine.unsuspend("job")
        try:
            outcome = job.result()
        except Declined as error:
            outcome = error.args
        ordered = Counter if self.is_concurrent else list
        steps = engine.describe("a").steps
        return {
            "outcome": outcome,
            "calls": ordered(self.calls),
            "records": ordered(
                (each.kind, each.name, each.status, each.attempts) for each in steps
            ),
            "output": ordered(each.value for each in job.stream()),
            "jobs": Counter((each.flow, each.status) for each in engine.jobs()),
        }


@pytest.mark.matrix
@pytest.mark.system
@pytest.mark.parametrize("seed", range(runs(200, quick=15)))
def test_a_random_program_does_the_same_on_a_real_engine(seed, tmp_path):
    real, tested = Program(seed), Program(seed)
    with blocking.DurableEngine(tmp_path / "jobs.db", [real.job, *real.children]) as engine:
        expected = real.observe(engine)

    with TestEngine([tested.job, *tested.children]) as engine:
        assert tested.observe(engine) == expected
        assert Counter((each.name, each.input) for each in engine.steps) == Counter(real.calls)
