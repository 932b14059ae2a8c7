"""Actors and a cluster for the tests of remote children."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from holon_actors import Actor, ActorFailed, ActorSystem, DeadLetter, message, remotable
from holon_actors.actors import ActorRef, ActorSnapshot
from holon_actors.testing import Simulation, eventually
from tests.support.soak import runs

# What the instances have done, as (name of the actor, name of the host, what). In a simulation all
# nodes are in this process.
JOURNAL: list[tuple[str, str, Any]] = []


@message
class Work:
    number: int
    seconds: float = 0.0


@message
class Do:
    """Has a `Worker` call its method `do_<verb>(argument)`."""

    verb: str
    argument: Any = None


@remotable
class Worker(Actor):
    """Notes its hooks and its work, and replies with the name of its host."""

    def __init__(self, fails_in: str = "", stop_s: float = 0.0) -> None:
        self.fails_in, self.stop_s = fails_in, stop_s
        self.count = 0
        self.is_stashing = False
        self.deferred: list[Any] = []
        self.note("init")

    def note(self, what: Any) -> None:
        JOURNAL.append((self.address.name, self.system.name, what))
        if what == self.fails_in:
            raise ValueError(what)

    def started(self) -> None:
        self.note("started")

    async def stopped(self) -> None:
        await asyncio.sleep(self.stop_s)
        self.note("stopped")

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        if isinstance(message, Do):
            return getattr(self, f"do_{message.verb}")(message.argument)
        if not isinstance(message, Work):
            return self.note(message)
        if self.is_stashing:
            return self.stash()
        return self.work_slowly(message) if message.seconds else self.work(message)

    async def work_slowly(self, work: Work) -> str:
        await asyncio.sleep(work.seconds)
        return self.work(work)

    def work(self, work: Work) -> str:
        self.count += 1
        self.note(work.number)
        return self.system.name

    def do_raise(self, text: str) -> None:
        raise ValueError(text)

    def do_count(self, _: None) -> int:
        return self.count

    def do_stash(self, is_on: bool) -> None:
        self.is_stashing = is_on
        if not is_on:
            self.unstash_all()

    def do_identify(self, _: None) -> list[Any]:
        return [self.ref, self.parent, self.ref.path, self.system.name]

    def do_locate(self, _: None) -> list[Any]:
        is_main = threading.current_thread() is threading.main_thread()
        return [os.getpid(), is_main, sorted(self.system.labels)]

    def do_spawn(self, options: dict[str, Any]) -> ActorRef[Any]:
        return self.spawn(Worker, **options)

    def do_watch(self, ref: ActorRef[Any]) -> None:
        self.watch(ref)

    def do_unwatch(self, ref: ActorRef[Any]) -> None:
        self.unwatch(ref)

    def do_stop(self, drain: bool) -> None:
        self.stop(drain=drain)

    def do_defer(self, _: None) -> None:
        self.deferred.append(self.defer_reply())

    def do_reply(self, value: Any) -> None:
        self.deferred.pop(0).send(value)

    def do_tell_self(self, message: Any) -> None:
        self.ref.tell(message)

    def do_schedule(self, message: Any) -> None:
        self.schedule(1.0, message)

    def do_pipe(self, message: Any) -> None:
        self.pipe_to_self(asyncio.sleep(1.0, message))

    def do_fetch(self, seconds: float) -> None:
        self.do_defer(None)
        self.pipe_to_self(asyncio.sleep(seconds, Do("reply", self.system.name)))

    def do_become(self, reply: Any) -> None:
        self.become(lambda *_: reply)

    def do_return_code(self, _: None) -> Any:
        return print


class Scene:
    """A home and its hosts in one cluster, with the failures and dead letters at home."""

    def __init__(self, sim: Simulation) -> None:
        self.sim = sim
        self.hosts: dict[str, ActorSystem] = {}
        self.failures: list[ActorFailed] = []
        self.letters: list[DeadLetter] = []
        self.home: ActorSystem

    async def start(self, *hosts: str, **options: Any) -> ActorSystem:
        self.home = self.sim.node("home", ask_timeout=60, **options)
        self.home.events.subscribe(ActorFailed, self.failures.append)
        self.home.events.subscribe(DeadLetter, self.letters.append)
        for name in hosts:
            await self.add(name)
        return self.home

    async def add(self, name: str, **options: Any) -> ActorSystem:
        host = self.hosts[name] = self.sim.node(name, **options)
        await host.cluster.join(str(self.home.bind))
        await until(lambda: name in {member.name for member in self.home.cluster.members})
        return host

    def snapshot(self, ref: ActorRef[Any]) -> ActorSnapshot:
        return next(each for each in self.home.snapshot() if each.path == ref.path)

    def guests(self, name: str) -> list[str]:
        paths = [each.path for each in self.hosts[name].snapshot()]
        return [path for path in paths if path.startswith("/user/")]

    def lost(self, reason: str) -> list[int]:
        return [each.message.number for each in self.letters if each.reason == reason]


async def until(condition: Callable[[], object]) -> None:
    await eventually(condition, within=60.0)


def handled() -> list[int]:
    return [what for _, _, what in JOURNAL if type(what) is int]


def hooks() -> list[str]:
    wanted = ("started", "stopped")
    return [f"{name} {what} on {host}" for name, host, what in JOURNAL if what in wanted]


def simulated(scenario: Callable[[Scene], Coroutine[Any, Any, None]]) -> Callable[[int], None]:
    """Turn a scenario into a test with several seeds."""

    @pytest.mark.parametrize("seed", range(runs(30, quick=2)))
    def test(seed: int) -> None:
        JOURNAL.clear()
        Simulation(seed).run(lambda sim: scenario(Scene(sim)))

    return test
