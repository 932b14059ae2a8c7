"""Runs a random supervision tree under random messages, failures, stops and kills.

A run has three parts. First the actors are disturbed. Then time passes, in which every stop and
restart must finish. At last all waiting code returns, and every actor must become idle. Some runs
shut the system down in the first part instead, with or without a drain.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any
from unittest.mock import patch

from holon_actors import ActorRef, ActorStopped, ActorSystem, ShutdownReport
from holon_actors.actors.kernel.inspection.log import KernelLog
from holon_actors.testing import Simulation
from tests.actors.trees.members import DELAYS_S, RELEASE_AT_S, Notice, World, spawn
from tests.actors.trees.plans import WORKERS_MAX, Failure, Plan, decide, random_tree
from tests.actors.trees.referee import Referee

OPTIONS = {"ask_cycles": "ignore", "check_determinism": False}  # of `explore`

DISTURBANCES = ["tell", "ask", "send", "notice", "resize", "stop", "drain", "kill"]
SETTLE_S = 1_000.0
IDLE_ACTORS_S = 1.0  # after the timeout of a drain


async def random_trees(sim: Simulation, **parts: Any) -> None:
    await run_tree(sim.rng, **parts)


async def run_tree(
    rng: Random,
    tree: Callable[[Random], Plan] = random_tree,
    actions: list[str] | None = None,
    disturbances: list[str] | None = None,
) -> None:
    """Run one tree on the running event loop, whose time must be virtual and start at 0. By default
    each run has a random selection of the actions and disturbances.
    """
    root = tree(rng)
    system = ActorSystem("tree", supervision=root.strategy, rng=rng, slow_handler=SETTLE_S)
    referee = Referee(system)
    world = World(rng, referee, actions)
    for plan in root.children:
        with suppress(Failure):
            ref = spawn(system, world, plan)
            if plan.kind == "pool":
                world.pool = ref
                referee.safe_pool = None if plan.strategy.decide is decide else ref
    callers = await _disturb(world, disturbances)
    if rng.randrange(4):
        await _settle(world)
    referee.is_shutting_down = True
    if rng.randrange(3) == 0:
        await _drain(world)
    elif rng.randrange(3) == 0:
        await _drain_and_check_warning(referee, rng.choice([10.0, 1.0]))
    else:
        await system.shutdown(rng.choice([10.0, 1.0]))
    referee.require(not system.snapshot(), f"left after the shutdown: {system.snapshot()}")
    if not world.is_calm:
        await asyncio.sleep(SETTLE_S)
        referee.check_calls_have_returned()
        await asyncio.sleep(RELEASE_AT_S)  # for code that ignores its cancellation
    await asyncio.sleep(0.001)
    referee.check_calls_have_returned()
    referee.check_outcomes()
    referee.check_generators_are_closed()
    _check_nothing_is_left(referee)
    referee.verdict()
    await asyncio.gather(*callers)


async def _drain(world: World) -> None:
    """With enough time, a drain ends by itself. Without faults, it also handles the backlog."""
    referee = world.referee
    backlog_start = len(referee.jobs)
    for _ in range(30 if world.is_calm else 0):
        if (job := world.any_job("tell")) is not None:
            job.action = "nothing"
            job.is_passed_on = True
            job.target.tell(job)
    is_calm = world.is_calm
    report = await _drain_and_check_warning(referee, 2 * RELEASE_AT_S)
    referee.require(not report.abandoned, f"stuck in a drain: {report.abandoned}")
    if is_calm:
        for job in referee.jobs[backlog_start:]:
            is_kept = job.outcomes in (["handled"], ["mailbox-full"])
            referee.require(is_kept, f"the drain loses {job}")


async def _drain_and_check_warning(referee: Referee, timeout_s: float) -> ShutdownReport:
    """Each message is handled, or counted in the drain's one warning."""
    warnings = []  # The number in each warning, with the referee's number at that moment.

    def note_warning(log: KernelLog, counted: int, *_: object) -> None:
        warnings.append((counted, referee.lost_in_shutdown))

    referee.order_ends_at = referee.now() + timeout_s + IDLE_ACTORS_S
    # A simulation writes no log, so the warnings are taken from the methods that would.
    with patch.multiple(KernelLog, drain_overdue=note_warning, drain_has_lost=note_warning):
        report = await referee.system.shutdown(timeout_s, drain=True)
    referee.require(len(warnings) <= 1, f"the drain warns {len(warnings)} times")
    counted, lost = warnings[0] if warnings else (0, referee.lost_in_shutdown)
    # After a timeout, the warning also counts asks and the messages that were interrupted.
    is_right = counted >= lost if report.abandoned else counted == lost
    referee.require(is_right, f"the drain counts {counted} of {lost} lost messages")
    return report


async def _disturb(world: World, kinds: list[str] | None) -> list[asyncio.Task[None]]:
    """Return the tasks that wait in `ask` or `send`."""
    rng, system = world.rng, world.referee.system
    kinds = kinds or ["tell", "ask"] * 3 + [kind for kind in DISTURBANCES if rng.randrange(3)]
    callers = []
    for _ in range(rng.randint(1, 60)):
        match kind := rng.choice(kinds):
            case "tell" if (job := world.any_job(kind)) is not None:
                job.target.tell(job)
            case "ask" | "send" if (job := world.any_job(kind)) is not None:
                callers.append(asyncio.create_task(world.call(job)))
            case "notice":
                system.events.publish(Notice([]))
            case "resize" if world.pool is not None:
                with suppress(ActorStopped, Failure):
                    world.pool.resize(rng.randint(1, WORKERS_MAX))
            case "stop" | "drain" | "kill" if (ref := world.any_actor()) is not None:
                _stop(world, ref, kind)
        if rng.randrange(3) == 0:
            await asyncio.sleep(rng.choice(DELAYS_S))
        for _ in range(rng.choice([0, 0, 1, 2, 5])):
            await asyncio.sleep(0)
    return callers


def _stop(world: World, ref: ActorRef[Any], kind: str) -> None:
    is_top_level = ref.path.count("/") == 2
    if is_top_level and world.rng.randrange(4):  # little can happen after its stop
        return
    world.referee.stops(ref, kind)
    if kind == "kill":
        ref.kill()
    else:
        ref.stop(drain=kind == "drain")


async def _settle(world: World) -> None:
    referee = world.referee
    await asyncio.sleep(RELEASE_AT_S - 1.0 - referee.now())
    referee.check_nothing_is_overdue()
    await asyncio.sleep(SETTLE_S)
    for actor in referee.system.snapshot():
        if not actor.path.endswith("/pool"):
            referee.system.lookup(actor.path).tell("release")
    await asyncio.sleep(SETTLE_S)
    referee.check_all_are_idle()
    referee.check_generators_are_closed()
    referee.strategy_rules.check_permanent_children_run()
    referee.check_calls_have_returned()
    referee.verdict()


def _check_nothing_is_left(referee: Referee) -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    referee.require(not tasks, f"left after the shutdown: {tasks}")
    loop = asyncio.get_running_loop()  # no event loop has a public list of its timers
    scheduled = [*loop._scheduled, *(entry[2] for entry in getattr(loop, "_timers", ()))]
    timers = [timer for timer in scheduled if not timer.cancelled()]
    referee.require(not timers, f"left after the shutdown: {timers}")
