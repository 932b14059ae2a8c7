"""Actors for the tests of trees that reach into several processes."""

from __future__ import annotations

import os
from typing import Any

from holon_actors import Actor, ActorRef, ActorTerminated, DeadLetter, Terminated, message
from tests.actors.process.kit import Counter


@message
class Ask:
    """Ask `ref` `what`, and answer with the answer."""

    ref: Any
    what: Any


class Branch(Actor):
    """Spawns, asks, watches and stops others."""

    def __init__(self) -> None:
        self.ended: list[Any] = []

    async def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        match message:
            case "branch":
                return self.spawn(Branch, dispatcher="process")
            case "leaf":
                return self.spawn(Counter)
            case "pid":
                return os.getpid()
            case "ended":
                return self.ended
            case Ask(ref=ref, what=what):
                return await self.ask(ref, what, timeout=30)
            case ["watch", ref]:
                self.watch(ref)
            case Terminated(ref=ref, reason=reason):
                self.ended.append([ref, reason])
        return None


class Member(Actor):
    """Joins a group, and notes what it hears."""

    def __init__(self) -> None:
        self.heard: list[Any] = []

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        if message == "heard":
            return self.heard
        if message == "join":
            self.system.groups.join("all", self.ref)
            self.system.groups.subscribe("all", self.ref)
            return self.system.groups.members("all")
        self.heard.append([type(message).__name__, message.ref])
        return None


class Calling(Branch):
    """Calls its system, and blocks its process."""

    def __init__(self) -> None:
        super().__init__()
        self.heard: list[Any] = []
        self.subscriptions: list[Any] = []

    async def receive(  # noqa: C901  # a list of things to do
        self, message: Any, sender: ActorRef[Any] | None
    ) -> Any:
        system = self.system
        match message:
            case "branch":
                return self.spawn(Calling, dispatcher="process")
            case ["spawn", name]:
                return system.spawn(Counter, name=name)
            case "spawn unpicklable":
                system.spawn(Counter, (n for n in ()))
            case "look":
                paths = [each.path for each in system.snapshot()]
                return [system.lookup("/user/echo"), paths, system.statistics().actors]
            case "settings":
                own = [system.name, system.endpoint, system.bind]
                return [*own, system.max_actors, system.heartbeat]
            case "join cluster":
                await system.cluster.join("tcp://127.0.0.1:1")
            case "listen":
                types = (ActorTerminated, DeadLetter)
                self.subscriptions.append(system.events.subscribe(types, self.hear))
            case "listen no more":
                self.subscriptions.pop().cancel()
            case "heard":
                return self.heard
            case "fail":
                raise ValueError("as told")
            case ["ask", ref, what]:
                return self.ask_blocking(ref, what, timeout=30)
            case ["ask briefly", ref, what]:
                return self.ask_blocking(ref, what, timeout=0.01)
            case ["ask all", refs, what]:
                futures = [ref.ask_future(what, timeout=30) for ref in refs]
                return [future.result() for future in reversed(futures)]
            case ["end", ref]:
                ref.stop(drain=True)
                return await ref.wait_stopped(30)
            case "ask with no message":
                return self.ask_blocking(sender or self.parent, self)
            case "ask itself":
                return self.ask_blocking(self.ref, "x")
            case "ask child":
                return self.ask_blocking(self.spawn(Counter), "x")
            case "child":
                return self.spawn(Counter)
            case _:
                return await super().receive(message, sender)
        return None

    def hear(self, event: Any) -> None:
        what = event.ref.path if isinstance(event, ActorTerminated) else event.message
        self.heard.append([type(event).__name__, what])


async def grown(root: ActorRef[Any], depth: int) -> list[Any]:
    """Have `root` spawn a process actor, which spawns another, and so on. Returns all of them."""
    branches: list[Any] = [root]
    for _ in range(depth):
        branches.append(await branches[-1].ask("branch", timeout=30))
    return branches
