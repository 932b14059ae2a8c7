"""Random durable functions with compensations. A `Ledger` watches their steps.

Each part is an async function without arguments, and each step has a name of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace

import anyio

from holon_actors import Request, flow, flows, message
from holon_actors.durable import Entity
from holon_actors.flows import FlowTimeout
from tests.durable.simulation.referee import Rules


class Declined(Exception):
    """The failure of forward work."""


class RefundFailed(Exception):
    """The failure of cleanup."""


@message(name="tests.compensations.Work")
class Work(Request[None]):
    step: str
    seconds: float


@dataclass
class Empty:
    pass


class Till(Entity[Empty]):
    ledger = None  # that of the current run

    async def receive(self, message: Work, sender: object) -> None:
        await asyncio.sleep(message.seconds)
        self.ledger.message_handled(message.step)


@dataclass(frozen=True)
class Around:
    """What a part is nested in."""

    depth: int
    bodies: tuple[int, ...] = ()  # the blocks whose compensations undo it
    loose: frozenset[int] = frozenset()  # those of them that need not wait for it to finish
    may_lose: bool = False  # to a timeout or in a race
    block: int | None = None  # whose compensation it is
    is_protected: bool = False  # no cancellation may reach it
    may_be_cancelled: bool = False  # by the code itself, without any failure
    may_be_swallowed: bool = False  # its error
    is_retried: bool = False


@dataclass(frozen=True)
class Part:
    run: Callable
    text: str


class Compensations:
    """Draws the function of a job."""

    def __init__(self, sim, ledger, only=()):
        self.sim, self.ledger = sim, ledger
        self.children = []  # those that engines register
        self._only = only  # the names of the only kinds of parts
        self._count = 0
        self._has_failures = self.pick(False, True, True)
        self._has_pauses = self.pick(False, False, False, False, True)
        Till.ledger = ledger

    def pick(self, *choices):
        return choices[self.sim.draw("program", len(choices))]

    def job(self):
        part = self.part(Around(self.pick(1, 2, 2, 3, 3, 4)))
        return self._durable(part, "job"), part.text

    def part(self, around):
        leaves = (self.step, self.step, self.step, self.ask, self.sleep, self.shielded_step)
        leaves += (self.broken, self.broken) if self._has_failures else ()
        leaves += (self.pausing,) if self._has_pauses else ()
        nested = (self.sequence, self.sequence, self.try_finally, self.try_except, self.async_with)
        nested += (self.try_except, self.gather, self.gather_all, self.task_group, self.parallel)
        nested += (self.shield, self.race, self.timeout, self.retry, self.child, self.child)
        nested += (self.handled, self.cancelled_task, self.repeat)
        nested += (self.deadline, self.deadline, self.anyio_group, self.cancelled_scope)
        is_leaf = around.depth <= 0 or not self.sim.draw("nested", 8)
        kinds = leaves if is_leaf else nested
        kinds = [each for each in kinds if each.__name__ in self._only] or kinds
        return self._made(self.pick(*kinds), replace(around, depth=around.depth - 1))

    def _made(self, make, around):
        run, *parts = make(around)
        inside = ", ".join(getattr(each, "text", each) for each in parts)
        return Part(run, f"{make.__name__}({inside})")

    def _name(self, kind):
        self._count += 1
        return f"{kind}{self._count}"

    def _durable(self, part, name=None):
        async def function(_=None):
            await part.run()

        return flow(function, durable=True, name=name or self._name("function"))

    # --- steps ---

    def _step(self, around, error=None):
        name, ledger = self._name("s" if around.block is None else "undo"), self.ledger
        seconds, unwinding_s = self.pick(0, 0.1, 0.5, 1.5), self.pick(0, 0, 0.4)
        ledger.steps[name] = around
        ledger.rules[name] = Rules(is_retried=around.is_retried)

        async def run():
            with ledger.step(name):
                try:
                    await asyncio.sleep(seconds)
                except asyncio.CancelledError:
                    ledger.step_cancelled(name)
                    await asyncio.sleep(unwinding_s)
                    raise
                if error is not None and not ledger.is_repaired:
                    ledger.failed.add(name)
                    raise error(name)

        return flow(run, name=name), name

    def step(self, around):
        return self._step(around)

    def broken(self, around):
        return self._step(around, Declined)

    def shielded_step(self, around):
        step, name = self._step(replace(around, is_protected=True))
        return lambda: asyncio.shield(step()), name

    def ask(self, around):
        name = self._name("ask")
        self.ledger.steps[name] = around
        self.ledger.rules["Till.ask"] = Rules(is_retried=True)
        work = Work(name, self.pick(0, 0.3, 1.5))
        return lambda: Till.ref(name).ask(work), name

    def sleep(self, around):
        seconds = self.pick(0.2, 1, 3, 60)
        sleep = self.pick(lambda seconds: flows.sleep(seconds)(), asyncio.sleep, anyio.sleep)
        return lambda: sleep(seconds), str(seconds)

    def pausing(self, around):
        async def run():
            if not self.ledger.are_pauses_repaired:
                await asyncio.to_thread(print)

        return (run,)

    # --- compensations ---

    def _block(self, around):
        """Return a body and its compensation."""
        number = len(self.ledger.blocks)
        self.ledger.blocks.append(None)
        body = self.part(replace(around, bodies=(*around.bodies, number)))
        inside = replace(around, block=number, is_protected=True)
        kinds = (self.undo, self.undo, self.undo_together, self.undo_in_group, self.undo_retried)
        first = self._made(self.pick(*kinds, self.undo_timed, self.undo_shielded), inside)
        last, self.ledger.blocks[number] = self.undo(inside)

        async def compensate():
            await first.run()
            await last()

        return body, Part(compensate, f"{first.text} + {self.ledger.blocks[number]}")

    def undo(self, around):
        may_fail = self._has_failures and not around.may_be_swallowed
        return self._step(around, self.pick(None, None, RefundFailed) if may_fail else None)

    def undo_together(self, around):
        (a, first), (b, second) = self.undo(around), self.undo(around)
        return lambda: _gather_all(a, b), first, second

    def undo_in_group(self, around):
        (a, first), (b, second) = self._step(around), self._step(around)
        return lambda: _in_group(a, b), first, second

    def undo_retried(self, around):
        step, name = self.undo(replace(around, is_retried=True))
        return flows.retry(step, 1, delay=0.4), name

    def undo_timed(self, around):
        step, name = self._step(replace(around, is_protected=False, may_be_cancelled=True))
        within = self.pick(_within, _in_timeout, _in_scope)
        return lambda: within(step, 0.3), within.__name__, name

    def undo_shielded(self, around):
        step, name = self.undo(around)
        work = self.pick(step, flows.child(step))
        return flows.shield(flows.sleep(self.pick(0.5, 60)) | flows.constant(()) | work), name

    def try_finally(self, around):
        body, cleanup = self._block(around)

        async def run():
            try:
                await body.run()
            finally:
                await cleanup.run()

        return run, body, cleanup

    def try_except(self, around):
        body, cleanup = self._block(around)

        async def run():
            try:
                await body.run()
            except Exception, asyncio.CancelledError:
                await cleanup.run()
                raise

        return run, body, cleanup

    def async_with(self, around):
        body, cleanup = self._block(around)

        class Compensated:
            async def __aenter__(self):
                pass

            async def __aexit__(self, *error):
                await cleanup.run()

        @asynccontextmanager
        async def compensated():
            try:
                yield
            finally:
                await cleanup.run()

        manager = self.pick(Compensated, compensated)

        async def run():
            async with manager():
                await body.run()

        return run, body, cleanup

    # --- control flow ---

    def _two(self, around):
        return self.part(around), self.part(around)

    def _cancelling(self, around):
        """Return the surroundings of a part that the code may cancel."""
        return replace(around, may_be_cancelled=True, is_protected=False)

    def _losing(self, around):
        return replace(self._cancelling(around), may_lose=True)

    def sequence(self, around):
        a, b = self._two(around)

        async def run():
            await a.run()
            await b.run()

        return run, a, b

    def repeat(self, around):
        a = self.part(replace(around, is_retried=True, may_be_swallowed=True))
        return flows.repeat(self._durable(a), 2), a

    def gather(self, around):
        """The other branch continues after a failure, and outlasts the first after a cancel."""
        a, b = self._two(replace(around, loose=frozenset(around.bodies), is_protected=False))
        return lambda: asyncio.gather(_call(a.run), _call(b.run)), a, b

    def gather_all(self, around):
        a, b = self._two(around)
        return lambda: _gather_all(a.run, b.run), a, b

    def task_group(self, around):
        a, b = self._two(replace(around, is_protected=False))

        async def with_body():
            async with asyncio.TaskGroup() as group:
                group.create_task(_call(a.run))
                await b.run()

        return self.pick(with_body, lambda: _in_group(a.run, b.run)), a, b

    def parallel(self, around):
        a, b = self._two(replace(around, is_protected=False))
        return flows.parallel([self._durable(a), self._durable(b)]), a, b

    def shield(self, around):
        a = self.part(replace(around, is_protected=True))
        return flows.shield(self._durable(a)), a

    def race(self, around):
        a, b = self._two(replace(self._losing(around), may_be_swallowed=True))
        return flows.race([self._durable(a), self._durable(b)]), a, b

    def timeout(self, around):
        a, seconds = self.part(self._losing(around)), self.pick(0.3, 1, 2.5)
        function = self._durable(a)
        return lambda: _within(function, seconds), a

    def deadline(self, around):
        a, seconds = self.part(self._cancelling(around)), self.pick(0.3, 1, 2.5)
        within = self.pick(_in_timeout, _in_scope)
        return lambda: within(a.run, seconds), within.__name__, a

    def anyio_group(self, around):
        a, b = self._two(replace(around, is_protected=False))

        async def run():
            async with anyio.create_task_group() as group:
                group.start_soon(_call, a.run)
                await b.run()

        return run, a, b

    def cancelled_scope(self, around):
        a, seconds = self.part(self._cancelling(around)), self.pick(0, 0.3, 1)

        async def run():
            async with anyio.create_task_group() as group:
                group.start_soon(_call, a.run)
                await anyio.sleep(seconds)
                group.cancel_scope.cancel()

        return run, a

    def cancelled_task(self, around):
        a, seconds = self.part(self._cancelling(around)), self.pick(0.3, 1)

        async def run():
            async with asyncio.TaskGroup() as group:
                task = group.create_task(_call(a.run))
                await flows.sleep(seconds)
                task.cancel()

        return run, a

    def retry(self, around):
        a = self.part(replace(around, is_retried=True, may_be_swallowed=True))
        return flows.retry(self._durable(a), 1, delay=0.3), a

    def handled(self, around):
        a, b = self.part(replace(around, may_be_swallowed=True)), self.part(around)

        async def run():
            try:
                await a.run()
            except Declined:
                pass
            else:
                return
            await b.run()

        return run, a, b

    def child(self, around):
        a = self.part(around)
        function = self._durable(a, self._name("child"))
        self.ledger.children[function.meta.name] = around
        self.children += self.pick([function], [function], [])
        return flows.child(function), a


async def _call(function):
    await function()


async def _gather_all(*functions):
    for result in await asyncio.gather(*map(_call, functions), return_exceptions=True):
        if isinstance(result, BaseException):
            raise result


async def _in_group(*functions):
    async with asyncio.TaskGroup() as group:
        for function in functions:
            group.create_task(_call(function))


async def _within(function, seconds):
    with suppress(FlowTimeout):
        await flows.timeout(function, seconds)()


async def _in_timeout(function, seconds):
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await function()


async def _in_scope(function, seconds):
    with anyio.move_on_after(seconds):
        await function()
