"""The scenario of a random change of a flow, at a random moment of its job."""

# ruff: noqa: ASYNC110  # the time is virtual

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import nullcontext
from contextvars import copy_context
from dataclasses import dataclass, replace

from holon_actors import Engine, flow, flows
from holon_actors.durable import JobPaused
from holon_actors.durable.host.checking import check_job
from tests.durable.simulation.cluster import Cluster
from tests.durable.simulation.referee import Referee

_INPUT = 1


@dataclass(frozen=True)
class Stage:
    """A step that returns its input, or several in parallel."""

    names: tuple[str, ...]
    seconds: float = 0.0
    is_pure: bool = False
    wrapper: str = ""  # "retry" or "timeout"
    has_other_input: bool = False
    then_sleeps: bool = False
    is_repeated: bool = False
    has_pure_step: bool = False  # within the loop and the wrapper


async def random_change(sim):
    """Stop a job, and continue it with other code."""
    run = _Run(sim)
    try:
        with run.referee.watching_the_log():
            await run.run()
    except BaseException as error:
        error.add_note("\n".join(run.story))
        raise


class _Run:
    def __init__(self, sim):
        self.sim, self.referee = sim, Referee(sim)
        self.cluster = Cluster(sim, self.referee, [])
        self.client, self.pick = self.cluster.client, self.cluster.pick
        self.is_function = self.pick(False, True)
        self.may_end = False
        self.story = []
        self.referee.stored |= {repr(_INPUT), repr(_INPUT + 1)}

    # --- code ---

    def _step(self, name, stage, seconds):
        async def run(value):
            if stage.is_pure:  # a check runs it too, without recording it
                self.referee.begun.append(name)
            with nullcontext() if stage.is_pure else self.referee.running(name, value):
                await asyncio.sleep(seconds)
                while name == "last" and not self.may_end:
                    await asyncio.sleep(0.1)
                return _INPUT

        step = flow(run, name=name, pure=stage.is_pure)
        return flows.constant(_INPUT + 1) | step if stage.has_other_input else step

    def _flow_of(self, stage):
        steps = [self._step(n, stage, stage.seconds / (at + 1)) for at, n in enumerate(stage.names)]

        @flow(durable=True)
        async def together(value):
            return (await asyncio.gather(*(step(value) for step in steps)))[0]

        made = steps[0]
        if len(steps) > 1:
            made = together if self.is_function else flows.parallel(steps) | flows.constant(_INPUT)
        if stage.has_pure_step:
            made = self._step(f"{stage.names[0]}-pure", replace(stage, is_pure=True), 0.1) | made
        if stage.is_repeated:
            made = flows.repeat(made, 3)
        if stage.wrapper:
            made = flows.retry(made) if stage.wrapper == "retry" else flows.timeout(made, 500)
        return made | flows.sleep(0.3) if stage.then_sleeps else made

    def _code(self, stages):
        self.story.append(f"{'function' if self.is_function else 'composition'}: {stages}")
        parts = [self._flow_of(stage) for stage in stages]

        async def job(value):
            for part in parts:
                value = await part(value)
            return value

        if self.is_function:
            return flow(job, durable=True)
        return flow(flows.pipe(*parts, flows.identity), name="job")

    def _stage(self, at):
        names = tuple(f"s{at}{each}" for each in self.pick("a", "a", "ab", "abc"))
        return Stage(
            *(names, self.pick(0.0, 0.2, 0.6), self.pick(False, False, False, True)),
            wrapper=self.pick("", "", "retry", "timeout"),
            then_sleeps=self.pick(False, False, False, True),
            is_repeated=len(names) == 1 and self.pick(False, False, True),
        )

    # --- changes ---

    def _compatible(self, stages, started):
        """Change the stages. `started` has those that have a record."""
        new = f"new{len(self.story)}"
        reached = max((at for at, each in enumerate(stages) if each.names in started), default=-1)
        change = self.pick("add", "add pure", "add pure within", "remove", "wrap", "rewrite")
        self.story.append(change)
        at = self.pick(*range(len(stages)))
        if change == "add":
            stages.insert(max(at, reached + 1), Stage((new,), 0.1))
        elif change == "add pure":
            stages.insert(at, Stage((new,), self.pick(0.0, 0.3), is_pure=True))
        elif change == "add pure within":
            stages[at] = replace(stages[at], has_pure_step=True)
        elif change == "remove" and at < reached:
            del stages[at]
        elif change == "wrap" and not stages[at].wrapper:
            stages[at] = replace(stages[at], wrapper=self.pick("retry", "timeout"))
        elif change == "rewrite":
            self.is_function = True

    def _incompatible(self, stages, started):
        at = self.pick(*started)
        change = self.pick("rename", "other input", "insert")
        self.story.append(f"{change} at {at}")
        if change == "insert":
            stages.insert(self.pick(*range(at + 1)), Stage(("inserted",)))
        elif change == "rename":
            stages[at] = replace(stages[at], names=("renamed", *stages[at].names[1:]))
        else:
            stages[at] = replace(stages[at], has_other_input=True)

    # --- the run ---

    async def _deploy(self, code):
        await self._stop()
        self.cluster.flows = [code]
        self.cluster.start("node")

    async def _stop(self):
        if self.sim.nodes.get("node") == "up":
            if self.pick(True, False):
                await self.cluster.stop("node", self.pick(0.0, 1.0))
            self.sim.crash("node")
            await asyncio.sleep(0.01)  # for the commits that are on their way

    async def _predicted(self, code):
        async with Engine() as engine:
            connection, head = self.client._jobs.connection, self.referee.heads["job"]
            return await check_job(connection, engine, code, head, copy_context())

    async def run(self):
        stages = [*map(self._stage, range(self.pick(2, 3, 5))), Stage(("last",))]
        first = self._code(stages)
        await self._deploy(first)
        job = await self.client.submit("job", _INPUT, id="job")
        await asyncio.sleep(0.2 + self.sim.draw("until the change", 200) / 100)
        await self._stop()
        records = self.referee.records_of("job")
        self.story.append(f"records: {[(each.name, each.status) for each in records]}")
        names = {each.name for each in records if each.kind in ("step", "loop")}
        before = Counter(self.referee.begun)
        started = [each for each in stages if each.names[0] in names]
        effects = [stages.index(each) for each in started if not each.is_pure]
        effects = [at for at in effects if not stages[at].is_repeated]
        repeated = {each.names[0] for each in stages if each.is_repeated}
        if effects and self.pick(False, True):
            self._incompatible(stages, effects)
            await self._pauses(job, first, self._code(stages), stages)
        else:
            await self._continues(stages, {each.names for each in started})
        self.may_end = True
        assert await asyncio.wait_for(job, 60) == _INPUT
        again = Counter(self.referee.begun) - before
        if not any(each.has_other_input for each in stages):
            finished = {each.name for each in records if each.has_result and each.kind == "step"}
            assert not (finished - repeated) & set(again)
        self.referee.check()

    async def _continues(self, stages, started):
        for _ in range(self.pick(1, 1, 2, 3)):
            self._compatible(stages, started)
        code = self._code(stages)
        assert await self._predicted(code) is None
        await self._deploy(code)
        await self._replay_later(code)
        self.may_end = True
        await asyncio.wait_for(self.client.job("job"), 60)
        assert {name for each in stages for name in each.names} <= set(self.referee.begun)

    async def _replay_later(self, code):
        """The records that the changed code has left replay too."""
        await asyncio.sleep(self.pick(0, 2) + self.sim.draw("until the next replay", 150) / 100)
        await self._deploy(code)

    async def _pauses(self, job, first, code, stages):
        begun = len(self.referee.begun)
        predicted = await self._predicted(code)
        await self._deploy(code)
        self.may_end = True
        (paused,) = await asyncio.gather(asyncio.wait_for(job, 60), return_exceptions=True)
        pure = {name for each in stages if each.is_pure for name in each.names}
        assert set(self.referee.begun[begun:]) <= pure, "a step ran before the pause"
        assert isinstance(paused, JobPaused), paused
        assert predicted is not None
        assert (predicted.reason, predicted.step) == (paused.reason, paused.step)
        assert paused.reason == "flow-changed"
        if self.pick(False, True):
            self.story.append("rollback")
            await self._deploy(first)
            await asyncio.sleep(5)
        else:
            self.story.append("resume with force")
            await self.client.resume("job", force=True)
            await self._replay_later(code)
