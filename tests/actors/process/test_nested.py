"""Process actors that spawn process actors, which spawn others."""

from __future__ import annotations

import os
import signal
from typing import Any

import psutil

from holon_actors import ActorRestarted, ActorSystem, Terminated
from tests.actors.kit import PATIENT, Heard, ended, ends_seen, iterate_until, on_process
from tests.actors.process.kit import Add, Pid
from tests.actors.process.tree import Ask, Branch, grown


async def test_everybody_reaches_an_actor_in_the_innermost_process(system: ActorSystem) -> None:
    branches = await grown(on_process(system, Branch), 2)
    leaf: Any = await branches[-1].ask("leaf")
    cousin = on_process(system, Branch)
    assert await leaf.ask(Pid()) == await branches[-1].ask("pid")
    assert await system.ref(str(leaf.address)).ask(Add(1)) == 1
    for total, asking in enumerate([*branches, cousin], start=2):
        assert await asking.ask(Ask(leaf, Add(1)), timeout=30) == total


async def test_the_innermost_process_reaches_everybody(system: ActorSystem) -> None:
    branches = await grown(on_process(system, Branch), 2)
    leaf: Any = await branches[1].ask("leaf")
    others = [leaf, await on_process(system, Branch).ask("leaf")]
    assert [await branches[-1].ask(Ask(other, Add(1))) for other in others] == [1, 1]


async def test_other_nodes_reach_an_actor_in_a_nested_process() -> None:
    async with (
        ActorSystem("here", bind="inproc://here", **PATIENT) as here,
        ActorSystem("there", bind="inproc://there", **PATIENT) as there,
    ):
        branches = await grown(on_process(here, Branch), 1)
        leaf: Any = await branches[-1].ask("leaf")
        assert await there.ref(str(leaf.address)).ask(Add(1), timeout=30) == 1


async def test_the_end_of_an_actor_in_a_nested_process_is_reported_to_all_its_watchers(
    system: ActorSystem,
) -> None:
    branches = await grown(on_process(system, Branch), 1)
    cousin = on_process(system, Branch)
    leaf: Any = await branches[-1].ask("leaf")
    await cousin.ask(["watch", leaf])
    seen = await ends_seen(system, leaf)
    leaf.stop()
    await iterate_until(lambda: seen)
    assert seen == [Terminated(leaf, "stopped")]
    while not (told := await cousin.ask("ended")):
        pass
    assert told == [[leaf, "stopped"]]


async def test_nested_processes_end_with_the_outermost(system: ActorSystem) -> None:
    branches = await grown(on_process(system, Branch), 2)
    pids: Any = [await branch.ask("pid") for branch in branches]
    branches[0].stop()
    await ended(system, branches[0])
    await iterate_until(lambda: not any(map(psutil.pid_exists, pids)))


async def test_the_death_of_a_process_ends_those_below_it(system: ActorSystem) -> None:
    restarts = Heard(system, ActorRestarted)
    branches = await grown(on_process(system, Branch), 2)
    pids: Any = [await branch.ask("pid") for branch in branches]
    os.kill(pids[0], signal.SIGKILL)
    await restarts.wait()
    await iterate_until(lambda: not any(map(psutil.pid_exists, pids)))
    assert await (await grown(branches[0], 1))[-1].ask("pid") not in pids
