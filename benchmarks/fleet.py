"""What a job costs the store as a fleet grows, counted exactly in the simulation.

    python -m benchmarks.fleet --only slow,keys --engines 1,4,32,100

The counts are those of the engines, from the first submit until the last job has run. The line
"idle" is for each engine and second. The column "busy" is the statements without those that the
same fleet makes in that time when it is idle.
"""

import argparse
import asyncio
import logging
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Any, NamedTuple

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, Entity, Schedule
from holon_actors.durable.client import SubmitOptions
from holon_actors.durable.client.job_arguments import job_for
from holon_actors.durable.client.transactions import staged_submit
from holon_actors.persistence.rows import keys as row_keys
from holon_actors.persistence.rows import pack, staged_rows, topics
from holon_actors.storage.store import ABSENT, Range, Snapshot, Write
from holon_actors.testing import Simulation, StoreProfile, Uniform

SLOTS = 16  # of each engine
PROFILE = StoreProfile(delay=Uniform(0.000_5, 0.001_5))  # each way
SETTLE_S = 3.0  # in which the engines see each other
IDLE_S = 10.0
SCHEDULES = 10


class Cost(NamedTuple):
    """The work of the store for each job."""

    statements: float  # reads, commits and notifications
    rows: float  # that were read
    failed: float  # writes that lost a compare-and-set, such as claims
    written: float  # bytes of keys and values
    per_second: float  # jobs in a second of virtual time


class CountingStore:
    """The simulated store, with counts of what is asked of it. Idle polls are not skipped."""

    name = "store"
    is_listening = True

    def __init__(self, store: Any) -> None:
        self.counts: Counter[str] = Counter()
        self.listen = store.listen
        self.close = store.close
        self._store = store

    async def read(self, ranges: Sequence[Range], counted: Sequence[Range] = ()) -> Snapshot:
        snapshot: Snapshot = await self._store.read(ranges, counted)
        self.counts["statements"] += 1
        self.counts["rows"] += sum(map(len, snapshot.rows)) + sum(snapshot.counts)
        return snapshot

    async def commit(self, writes: Sequence[Write]) -> Sequence[bool]:
        applied: Sequence[bool] = await self._store.commit(writes)
        self.counts["statements"] += 1
        for write, is_applied in zip(writes, applied, strict=True):
            if is_applied:
                rows = [(write.key, write.value or b""), *write.puts]
                self.counts["written"] += sum(len(key) + len(value) for key, value in rows)
                self.counts["written"] += sum(map(len, write.deletes))
            else:
                self.counts["failed"] += 1
        return applied

    def notify(self, signals: int) -> None:
        self.counts["statements"] += 1
        self._store.notify(signals)


async def until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110  # the time is virtual
        await asyncio.sleep(0.01)


@dataclass
class Fleet:
    """The engines of one run, and a client whose own statements are not counted."""

    sim: Simulation
    size: int
    store: CountingStore
    client: DurableEngine
    done: int = 0
    since: float = 0.0
    rng: random.Random = field(default_factory=lambda: random.Random(0))

    async def start(self, *served: Any, **settings: Any) -> None:
        """Start the engines at different times within a second, and then begin to count."""

        async def start(system: Any) -> None:
            await asyncio.sleep(self.rng.random())
            engine = DurableEngine(
                self.store, served, system=system, max_concurrency=SLOTS, **settings
            )
            await engine.start()

        for number in range(self.size):
            self.sim.node(f"engine-{number}", start=start)
        await asyncio.sleep(SETTLE_S)
        self.count_from_now()

    def count_from_now(self) -> None:
        self.store.counts.clear()
        self.done = 0
        self.since = asyncio.get_running_loop().time()

    def job(self, seconds: float, **settings: Any) -> Any:
        """Return a flow of one step, which takes about this time."""

        async def work(_: Any) -> None:
            if seconds:
                await asyncio.sleep(seconds * self.rng.uniform(0.5, 1.5))
            self.done += 1

        return flow(work, name="work", **settings)

    async def until_done(self, jobs: int) -> None:
        await until(lambda: self.done >= jobs)
        await asyncio.sleep(0.01)  # for their last writes

    async def trickle(self, submit: Callable[[int], Awaitable[Any]]) -> None:
        """Submit one job at a time for two seconds, two a second for each engine, or twenty."""
        rate = max(2 * self.size, 20)
        submits = []
        for number in range(2 * rate):
            submits.append(asyncio.ensure_future(submit(number)))
            await asyncio.sleep(self.rng.expovariate(rate))
        await asyncio.gather(*submits)
        await self.until_done(len(submits))

    async def drain(self, work: Any, jobs: int, **options: Any) -> None:
        await self.start(work)
        await self.client.submit_many(work.meta.name, range(jobs), **options)
        await self.until_done(jobs)


async def slow(fleet: Fleet) -> None:
    """A backlog of jobs of a second, three for each slot."""
    await fleet.drain(fleet.job(1.0), 3 * SLOTS * fleet.size)


async def quick(fleet: Fleet) -> None:
    """A backlog of jobs that take no time."""
    await fleet.drain(fleet.job(0.0), max(3 * SLOTS * fleet.size, 500))


async def trickle(fleet: Fleet) -> None:
    """Single submits to a fleet that is nearly idle."""
    await fleet.start(fleet.job(0.05))
    await fleet.trickle(lambda number: fleet.client.submit("work", number))


async def keys(fleet: Fleet) -> None:
    """As `slow`, with two jobs for each key, which run one after the other."""
    jobs = 3 * SLOTS * fleet.size
    await fleet.drain(fleet.job(1.0, key_concurrency=1), jobs, key=lambda number: str(number // 2))


async def limit(fleet: Fleet) -> None:
    """A backlog of jobs of a fifth of a second, behind `global_concurrency=8`."""
    await fleet.drain(fleet.job(0.2, global_concurrency=8), 300)


async def rate(fleet: Fleet) -> None:
    """The same behind `global_rate="40/s"`."""
    await fleet.drain(fleet.job(0.2, global_rate="40/s"), 300)


async def large_limit(fleet: Fleet) -> None:
    """Jobs of a second behind `global_concurrency=64`, which takes four engines to fill."""
    await fleet.drain(fleet.job(1.0, global_concurrency=64), 600)


async def step_limit(fleet: Fleet, **settings: Any) -> None:
    """As `limit`, which is now that of a step in a durable function."""
    step = fleet.job(0.2, **settings or {"global_concurrency": 8})

    @flow(name="outer", durable=True)
    async def outer(number: int) -> None:
        await step(number)

    await fleet.drain(outer, 300)


async def step_rate(fleet: Fleet) -> None:
    """The same behind `global_rate="40/s"`."""
    await step_limit(fleet, global_rate="40/s")


async def timers(fleet: Fleet) -> None:
    """Single submits of jobs that sleep for a second in the store."""
    work = fleet.job(0.0)

    @flow(name="sleeper", durable=True)
    async def sleeper(number: int) -> None:
        await flows.sleep("1s")
        await work(number)

    await fleet.start(sleeper)
    await fleet.trickle(lambda number: fleet.client.submit("sleeper", number))


async def staged(fleet: Fleet) -> None:
    """As `trickle`, with the rows that a submit in an application's transaction leaves."""

    async def commit(number: int) -> None:
        options = SubmitOptions()
        job = job_for("work", "work", number, None, options, fleet.rng.randbytes)
        ((row,),) = staged_rows.rows_of([staged_submit(job, options)], fleet.rng.randbytes(12))
        key = row[0] + row_keys.time((await store.read([])).now) + row[1]
        await store.commit([Write(key, ABSENT, 1, row[2])])
        store.notify(topics.JOBS)

    store = fleet.sim.store()
    await store.commit([Write(staged_rows.IN_USE, ABSENT, 1, pack())])
    await fleet.start(fleet.job(0.05))
    await fleet.trickle(commit)


async def retention(fleet: Fleet) -> None:
    """The deletion of finished jobs alone."""
    await fleet.start(fleet.job(0.0), retention="3s")
    await fleet.client.submit_many("work", range(400))
    await fleet.until_done(400)
    fleet.count_from_now()
    table = fleet.sim.store().table
    await until(lambda: not table.read(0.0, [row_keys.under(row_keys.EXPIRIES, 1)], ()).rows[0])
    fleet.done = 400


async def schedules(fleet: Fleet, count: int = SCHEDULES) -> None:
    """Ten schedules that all engines declare, each with a job every second."""
    work = fleet.job(0.0)
    declared = [Schedule(work, every="1s", name=f"s{number}") for number in range(count)]
    await fleet.start(work, schedules=declared)
    await fleet.until_done(5 * count)


async def many_schedules(fleet: Fleet) -> None:
    """The same with one for each engine, or ten."""
    await schedules(fleet, max(fleet.size, SCHEDULES))


async def stored_schedules(fleet: Fleet) -> None:
    """Stored schedules, one for each engine or ten, each with a job every second."""
    await fleet.start(fleet.job(0.0))
    count = max(fleet.size, SCHEDULES)
    for number in range(count):
        await fleet.client.put_schedule(Schedule("work", every="1s", name=f"s{number}"))
    await asyncio.sleep(2.0)
    fleet.count_from_now()
    await fleet.until_done(4 * count)


@dataclass
class Visits:
    count: int = 0


async def entities(fleet: Fleet) -> None:
    """Single messages to different entities. Each sets a reminder, which counts as a job too."""

    class Page(Entity[Visits], name="page"):
        def receive(self, message: str, sender: object) -> None:
            self.state.count += 1
            fleet.done += 1
            if message == "visit":
                self.remind("later", "reminder", after="1s")

    await fleet.start(entities=[Page])
    await fleet.trickle(lambda number: fleet.client.ref(Page, str(number)).send("visit"))
    await fleet.until_done(2 * max(4 * fleet.size, 40))


async def idle(fleet: Fleet) -> None:
    """No work. An engine's second counts as a job."""
    await fleet.start(fleet.job(0.0))
    await asyncio.sleep(IDLE_S)
    fleet.done = round(IDLE_S * fleet.size)


WORKLOADS = {
    each.__name__.replace("_", "-"): each
    for each in (
        *(slow, quick, trickle, keys, limit, rate, large_limit, step_limit, step_rate),
        *(timers, staged, retention, schedules, many_schedules, stored_schedules, entities, idle),
    )
}


def measure(workload: str, engines: int, seed: int = 0) -> Cost:
    """Run a workload. The same arguments give the same counts."""

    async def scenario(sim: Simulation) -> Cost:
        sim.store().profile = PROFILE
        fleet = Fleet(sim, engines, CountingStore(sim.store()), DurableEngine(sim.store()))
        await WORKLOADS[workload](fleet)
        seconds = asyncio.get_running_loop().time() - fleet.since
        counts = [fleet.store.counts[name] / fleet.done for name in Cost._fields[:-1]]
        for name in sim.restartable:
            sim.crash(name)  # which is quicker than a shutdown
        return Cost(*counts, fleet.done / seconds)

    return Simulation(seed, steps_max=10**9, time_max=120.0).run(scenario)


def busy_statements(cost: Cost, idle: Cost) -> float:
    """Return the statements for each job beyond those of the idle fleet, which grow linearly."""
    return cost.statements - idle.statements * idle.per_second / cost.per_second


def main() -> None:
    parser = argparse.ArgumentParser(description="Count what a job costs the simulated store.")
    parser.add_argument("--only", default=",".join(WORKLOADS), help="workloads, with commas")
    parser.add_argument("--engines", default="1,4,32,100", help="sizes of the fleet, with commas")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    if unknown := set(options.only.split(",")) - set(WORKLOADS):
        parser.error(f"no workload {min(unknown)!r}: expected one of {', '.join(WORKLOADS)}")
    logging.disable(logging.WARNING)
    names = (*Cost._fields, "busy")
    print(f"{'workload':<17}{'engines':>8}", *(f"{name:>11}" for name in names))
    measured = cache(partial(measure, seed=options.seed))
    for workload in options.only.split(","):
        for engines in map(int, options.engines.split(",")):
            cost = measured(workload, engines)
            row = (*cost, busy_statements(cost, measured("idle", engines)))
            print(f"{workload:<17}{engines:>8}", *(f"{each:>11.2f}" for each in row), flush=True)


if __name__ == "__main__":
    main()
