"""Random flows for jobs, each with a model that says which outcomes it may have.

All flows map a number to a number. An outcome is a number, or the class of an error.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import product

from holon_actors import Flow, flow, flows
from holon_actors.flows import FlowTimeout
from holon_actors.serving.errors import OutcomeUnknown
from tests.durable.simulation.referee import Rules

_VALUES = 211
_NEVER_S = 50_000.0


class Declined(Exception):
    """The failure of a step."""


@dataclass(frozen=True)
class Part:
    flow: Flow
    outcomes: Callable[[int], set]
    text: str


@dataclass(frozen=True)
class Around:
    """What a part is nested in."""

    depth: int
    is_retried: bool = False
    is_timed: bool = False
    is_repeated: bool = False  # several calls of it may run at once in one job
    is_child: bool = False


def _total(numbers):
    return sum((at + 2) * each for at, each in enumerate(numbers)) % _VALUES


def _spread(value):
    return [value, value, (value + 1) % _VALUES]


def _errors(outcomes):
    return {each for each in outcomes if isinstance(each, type)}


def _then(outcomes, following):
    errors = _errors(outcomes)
    return errors.union(*(following(each) for each in outcomes - errors))


def _joined(branches):
    results = product(*(each - _errors(each) for each in branches))
    return {_total(each) for each in results}.union(*map(_errors, branches))


def _recovered(outcomes, handled, other):
    return (outcomes - handled) | (other() if outcomes & handled else set())


class Programs:
    """Draws a flow. `referee` watches its steps."""

    def __init__(self, sim, referee, *, has_faults, leaf=None):
        self.sim, self.referee, self.has_faults = sim, referee, has_faults
        self.events = []  # the names that it waits for
        self.children = []
        self.is_repaired = False  # steps that are broken succeed from now on
        self.has_steps_to_run_once = False
        self._leaf = leaf  # the only kind of part without parts
        self._names = []
        self._gathers = 0

    def pick(self, *choices):
        return choices[self.sim.draw("program", len(choices))]

    def job(self):
        part = self.part(Around(self.pick(1, 2, 2, 3, 3, 3, 4)))
        return replace(part, flow=flow(part.flow | flows.identity, name="job"))

    def part(self, around):
        leaves = (self.plain, self.plain, self.sync, self.once, self.flaky, self.failing)
        leaves += (self.rated,)
        leaves += (self.limited, self.wrapped, self.sleep, self.event, self.broken, self.shared)
        nested = (self.pipe, self.pipe, self.parallel, self.split, self.map, self.items, self.when)
        nested += (self.race, self.timeout, self.retry, self.fallback, self.repeat, self.loop)
        nested += (self.child, self.bounded, self.sequence, self.for_loop, self.try_except)
        nested += (self.try_finally, self.try_finally, self.gather, self.task_group)
        nested += (self.race, self.timeout, self.timeout, self.child, self.fallback)
        nested += (self.surviving_branches, self.completed_first)
        leaves = (getattr(self, self._leaf),) if self._leaf else leaves
        is_leaf = around.depth <= 0 or not self.sim.draw("nested", 6)
        make = self.pick(*(leaves if is_leaf else nested))
        before = len(self._names)
        made, outcomes, *parts = make(replace(around, depth=around.depth - 1))
        inside = ", ".join([each.text for each in parts] or self._names[before:])
        return Part(made, cache(outcomes), f"{make.__name__}({inside})")

    def _name(self, kind):
        self._names.append(f"{kind}{len(self._names)}")
        return self._names[-1]

    # --- steps ---

    def step(self, around, result, *, seconds=None, rules=None, **options):
        """Return a step. It is sync unless it takes `seconds`."""
        name, referee = self._name("s"), self.referee
        referee.rules[name] = replace(
            rules or Rules(),
            is_retried=around.is_retried,
            at_most_once=not options.get("idempotent", True),
            most=options.get("global_concurrency"),
            most_per_engine=options.get("max_concurrency"),
            rate=options.get("global_rate"),
        )
        cleanup_s = self.pick(0, 0, 0.3)

        def at_once(value):
            with referee.running(name, value):
                return result(value)

        async def slowly(value):
            with referee.running(name, value):
                try:
                    await asyncio.sleep(seconds)
                except asyncio.CancelledError:
                    await asyncio.sleep(cleanup_s)
                    raise
                return result(value)

        if seconds is None:
            return flow(at_once, name=name, isolation="inline", **options)
        return flow(slowly, name=name, **options)

    def _mixing(self, around, **options):
        salt = len(self._names)

        def mix(value):
            return (value * 31 + salt) % _VALUES

        options.setdefault("seconds", self.pick(0, 0.05, 0.4, 1.5))
        return self.step(around, mix, **options), lambda value: {mix(value)}

    def plain(self, around):
        return self._mixing(around, pure=self.pick(False, False, True))

    def sync(self, around):
        return self._mixing(around, seconds=None, pure=self.pick(False, True))

    def once(self, around):
        made, outcomes = self._mixing(around, idempotent=False)
        self.has_steps_to_run_once = True
        unknown = {OutcomeUnknown} if self.has_faults or around.is_timed else set()
        return made, lambda value: outcomes(value) | unknown

    def limited(self, around):
        limit = self.pick("global_concurrency", "max_concurrency")
        return self._mixing(around, **{limit: self.pick(1, 2)})

    def rated(self, around):
        rate = self.pick("2/s", "1/2s", "2/5s")
        return self._mixing(around, global_rate=rate, global_concurrency=self.pick(None, None, 1))

    def wrapped(self, around):
        made, outcomes = self._mixing(around)
        wrap = self.pick(
            partial(flows.rate_limit, rate="2/s"), partial(flows.throttle, seconds=0.3)
        )
        return wrap(made), outcomes

    def shared(self, around):
        """A step whose function runs for several callers at once, or not at all."""

        async def echo(value):
            await asyncio.sleep(0.2)
            return value

        made = self.pick(flows.memoize, partial(flows.batch, size=2, delay=0.2))(echo)
        name = self._name("shared")
        self.referee.rules[name] = Rules(is_retried=around.is_retried)
        return flows.tap(flow(made, name=name)), lambda value: {value}

    def _declining(self, around, is_declined):
        def result(value):
            if is_declined():
                raise Declined(value)
            return value

        return self.step(around, result, seconds=self.pick(0, 0.2, None))

    def failing(self, around):
        return self._declining(around, lambda: True), lambda value: {Declined}

    def broken(self, around):
        made = self._declining(around, lambda: not self.is_repaired)
        return made, lambda value: {Declined, value}

    def flaky(self, around):
        """A step that succeeds only if its retries have the same idempotency key."""
        runs, inside = self.referee.runs, replace(around, is_retried=True)
        made = self._declining(inside, lambda: runs[flows.idempotency_key()] <= 2)
        return flows.retry(made, 2, delay=0.2), lambda value: {value}

    # --- waits ---

    def sleep(self, around):
        seconds = self.pick(0.1, 0.1, 1, 1, 3, 3, 55 if around.depth >= 0 else 2)

        def check(began):
            # The clocks of nodes drift a little between two reads of the store's clock.
            waited = self.sim.time() - began + (0.03 if self.has_faults else 1e-6)
            self.referee.require(waited >= seconds, f"a sleep of {seconds} s took {waited} s")

        begin = self.step(around, lambda _: self.sim.time())
        return flows.tap(begin | flows.sleep(seconds) | self.step(around, check)), lambda v: {v}

    def event(self, around):
        if around.is_child:
            return self.plain(around)
        name, timeout = self._name("e"), self.pick(None, None, 0.7)
        self.events.append(name)
        made = flows.tap(flows.wait_for_event(name, int, timeout) | self.step(around, int))
        return made, lambda value: {value, FlowTimeout} if timeout else {value}

    def child(self, around):
        part = self.part(replace(around, is_child=True, is_retried=False, is_repeated=False))
        named = flow(part.flow | flows.identity, name=self._name("child"))
        self.children.append(named)
        return flows.child(named), part.outcomes, part

    # --- combinators ---

    def _two(self, around):
        return self.part(around), self.part(around)

    def pipe(self, around):
        a, b = self._two(around)
        return a.flow | b.flow, lambda value: _then(a.outcomes(value), b.outcomes), a, b

    def parallel(self, around):
        a, b = self._two(replace(around, is_repeated=True))
        made = flows.parallel([a.flow, b.flow, a.flow]) | self.step(around, _total)
        return made, lambda value: _joined([each.outcomes(value) for each in (a, b, a)]), a, b

    def split(self, around):
        a, b = self._two(around)
        pair = self.step(around, lambda value: [value, value])
        made = flows.split(pair, [a.flow, b.flow]) | self.step(around, _total)
        return made, lambda value: _joined([a.outcomes(value), b.outcomes(value)]), a, b

    def map(self, around):
        a = self.part(replace(around, is_repeated=True))
        mapped = flows.map(a.flow, concurrency=self.pick(None, 1, 2)) if a.flow.is_async else None
        made = self.step(around, _spread) | (mapped or flows.map(a.flow))
        made |= self.step(around, _total)
        return made, lambda value: _joined([a.outcomes(each) for each in _spread(value)]), a

    def items(self, around):
        kept = flows.filter(self.step(around, lambda value: value % 3 > 0, seconds=0.1))
        name = self._name("add")
        self.referee.rules[name] = Rules(is_retried=around.is_retried)
        add = flow(lambda a, b: (a + b) % _VALUES, name=name, isolation="inline")
        made = self.step(around, _spread) | kept | flows.reduce(add, 0)
        return made, lambda value: {sum(each for each in _spread(value) if each % 3) % _VALUES}

    def when(self, around):
        a, b = self._two(around)
        made = flows.when(self.step(around, lambda value: value % 2), a.flow, b.flow)
        return made, lambda value: (a if value % 2 else b).outcomes(value), a, b

    def race(self, around):
        a, b = self._two(around)

        def outcomes(value):
            first, second = a.outcomes(value), b.outcomes(value)
            both = first | second
            return both if _errors(first) and _errors(second) else both - _errors(both)

        return flows.race([a.flow, b.flow]), outcomes, a, b

    def timeout(self, around):
        seconds = self.pick(_NEVER_S, 0.3, 1, 2.5)
        a = self.part(replace(around, is_timed=around.is_timed or seconds < _NEVER_S))
        # The timeout names a step that may not repeat, also one whose own error a race would drop.
        late = {FlowTimeout, OutcomeUnknown} if "once" in a.text else {FlowTimeout}
        late = late if seconds < _NEVER_S else set()
        return flows.timeout(a.flow, seconds), lambda value: a.outcomes(value) | late, a

    def retry(self, around):
        a = self.part(replace(around, is_retried=True))
        return flows.retry(a.flow, 1, delay=0.3), a.outcomes, a

    def fallback(self, around):
        a, b = self._two(around)

        def outcomes(value):
            other = partial(b.outcomes, value)
            return _recovered(a.outcomes(value), {Declined, FlowTimeout}, other)

        return flows.fallback(a.flow, b.flow), outcomes, a, b

    def repeat(self, around):
        a = self.part(around)
        return flows.repeat(a.flow, 2), lambda value: _then(a.outcomes(value), a.outcomes), a

    def loop(self, around):
        a = self.part(around)

        def outcomes(value):
            if not value % 3:
                return {value}
            return _then(a.outcomes(value), lambda _: outcomes(value + 1))

        body = flows.tap(a.flow) | self.step(around, lambda value: value + 1)
        return flows.loop(body, self.step(around, lambda v: v % 3 > 0, pure=True)), outcomes, a

    def bounded(self, around):
        """A composition whose steps share a slot."""
        (a, first), (b, second) = self._mixing(around), self._mixing(around)
        limit = {self.pick("global_concurrency", "max_concurrency"): 1}
        return flow(a | b, name=self._name("both"), **limit), lambda v: _then(first(v), second)

    # --- durable functions ---

    def _durable(self, function):
        return flow(function, durable=True, name=self._name("function"))

    def sequence(self, around):
        a, b = self._two(around)

        async def run(value):
            return await _call(b.flow, await _call(a.flow, value))

        return self._durable(run), lambda value: _then(a.outcomes(value), b.outcomes), a, b

    def for_loop(self, around):
        a = self.part(around)

        async def run(value):
            await _call(a.flow, value)
            return await _call(a.flow, value)

        return self._durable(run), a.outcomes, a

    def try_except(self, around):
        a, b = self._two(around)

        async def run(value):
            try:
                return await _call(a.flow, value)
            except Declined:
                return await _call(b.flow, value)

        def outcomes(value):
            return _recovered(a.outcomes(value), {Declined}, partial(b.outcomes, value))

        return self._durable(run), outcomes, a, b

    def try_finally(self, around):
        first, gathers = len(self._names), self._gathers
        a = self.part(around)
        # The other branches of a `gather` go on after one has failed.
        is_alone = not around.is_repeated and gathers == self._gathers
        rules = Rules(undoes=frozenset(self._names[first:] if is_alone else ()))
        undo = self.step(around, int, seconds=self.pick(0, 0.4), rules=rules)
        undo = self.pick(undo, undo, flows.sleep(0.5) | undo, flows.repeat(undo, 2))

        async def run(value):
            try:
                return await _call(a.flow, value)
            finally:
                await undo(value)

        return self._durable(run), a.outcomes, a

    def _concurrent(self, around, run_all):
        a, b = self._two(replace(around, is_repeated=True))
        total, most = self.step(around, _total, seconds=0), self.pick(3, 2, 1)

        async def run(value):
            semaphore = asyncio.Semaphore(most)

            async def branch(part):
                async with semaphore:
                    return await _call(part.flow, value)

            return await total(await run_all([partial(branch, each) for each in (a, b, a)]))

        return self._durable(run), lambda v: _joined([p.outcomes(v) for p in (a, b, a)]), a, b

    def gather(self, around):
        self._gathers += 1
        return self._concurrent(around, lambda work: asyncio.gather(*(each() for each in work)))

    def surviving_branches(self, around):
        """A loop whose iterations leave branches of a `gather` running."""
        self._gathers += 1
        a, failing = self.part(replace(around, is_repeated=True)), self.failing(around)[0]

        async def run(value):
            with suppress(Declined, FlowTimeout):
                await asyncio.gather(_call(a.flow, value), _call(failing, value))
            return value

        made = flows.repeat(self._durable(run), 3)
        return made, lambda value: {value} | (a.outcomes(value) & {OutcomeUnknown}), a

    def completed_first(self, around):
        """`asyncio.wait` and `as_completed`, which keep their tasks in sets."""
        self._gathers += 1
        uses_wait = self.pick(False, True)

        async def run_all(work):
            tasks = [asyncio.create_task(each()) for each in work]
            if uses_wait:
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            else:
                for each in asyncio.as_completed(tasks):
                    with suppress(Exception):
                        await each
            return await asyncio.gather(*tasks)

        return self._concurrent(around, run_all)

    def task_group(self, around):
        async def run_all(work):
            try:
                async with asyncio.TaskGroup() as group:
                    tasks = [group.create_task(each()) for each in work]
            except ExceptionGroup as errors:
                raise errors.exceptions[0] from None
            return [task.result() for task in tasks]

        return self._concurrent(around, run_all)


def _call(part, value):
    return part(value) if part.is_async else flows.step(part, value)
