"""The test's side of `steps`: a system, the notes of its actors, and a clock that can be moved."""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict
from typing import Any

import pytest

from holon_actors import Actor, ActorRef, ActorSystem, Child, DeferredReply, Supervisor
from tests.actors.kernel.steps import Patient, Step, do
from tests.support.waiting import until

LONG_S = 1000  # expires only when a test moves the clock; also the shutdown time of `Patient`
GRACE_S = 100  # in place of the second that a process has to react to a cancellation

IN_A_PROCESS = pytest.param("process", marks=pytest.mark.system)
everywhere = pytest.mark.parametrize("dispatcher", ["loop", "thread", IN_A_PROCESS])


def in_places(*names: str) -> Any:
    """Run a test with each of these values of the fixture `place`."""
    marks = {"loop": (), "thread": (), "remote process": (pytest.mark.system, pytest.mark.full)}
    cases = [pytest.param(name, marks=marks.get(name, pytest.mark.system)) for name in names]
    return pytest.mark.parametrize("place", cases, indirect=True)


class _Probe(Actor):
    def __init__(self, scene: Scene) -> None:
        self.scene = scene

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        scene = self.scene
        match message:
            case ("wait", gate):
                if gate not in scene.opened:
                    scene.waiting[gate].append(self.defer_reply())
            case ("is broken", label):
                return label in scene.broken
            case str():
                scene.notes.append(message)
        return None


class Scene:
    """Spawns `Stepper` actors, collects their notes, and has the gates at which they wait."""

    def __init__(self, system: ActorSystem, clock: MovableClock) -> None:
        self.system = system
        self.notes: list[str] = []
        self.broken: set[str] = set()
        self.opened: set[str] = set()
        self.waiting: dict[str, list[DeferredReply]] = defaultdict(list)
        self.probe = system.spawn(_Probe, self)
        self._clock = clock

    def spawn(self, name: str, dispatcher: str, cls: type[Actor] = Patient, **options: Any) -> Any:
        return self.system.spawn(cls, self.probe, name=name, dispatcher=dispatcher, **options)

    def pool(self, size: int, dispatcher: str, **options: Any) -> Any:
        return self.system.spawn_pool(
            Patient, self.probe, size=size, name="pool", dispatcher=dispatcher, **options
        )

    def child(self, name: str, dispatcher: str, **options: Any) -> Child:
        options.setdefault("shutdown", LONG_S)
        return Child(Patient, self.probe, name=name, dispatcher=dispatcher, **options)

    def supervise(self, *children: Child, **options: Any) -> ActorRef[Any]:
        options.setdefault("start_timeout", LONG_S)
        return self.system.spawn(Supervisor, children, name="top", **options)

    def __getitem__(self, path: str) -> ActorRef[Any]:
        found = self.system.lookup(f"/user/{path}")
        assert found is not None
        return found

    async def noted(self, note: str, times: int = 1) -> None:
        await until(lambda: self.notes.count(note) >= times)

    async def take_notes(self) -> list[str]:
        """Return and forget the notes that have been sent so far."""
        await self.probe.ask(None)
        notes, self.notes = self.notes, []
        return notes

    async def reached(self, gate: str, times: int = 1) -> None:
        await until(lambda: len(self.waiting[gate]) >= times)

    async def occupy(self, ref: ActorRef[Any], gate: str, *then: Step) -> asyncio.Future[Any]:
        """Make a handler wait at a gate, and return its ask."""
        asking = start_ask(ref, do(("wait", gate), *then))
        await self.reached(gate)
        return asking

    def open(self, gate: str) -> None:
        self.opened.add(gate)
        for reply in self.waiting.pop(gate, ()):
            reply.send(None)

    async def skip(self, seconds: float) -> None:
        """Move the clock, and let the timers fire. Those of other processes are not affected."""
        await self._iterations()
        self._clock.skipped_s += seconds
        await self._iterations()

    async def _iterations(self) -> None:
        for _ in range(20):
            await asyncio.sleep(0)


class MovableClock:
    """Real time plus the skipped time. Virtual time would not wait for threads and processes."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.skipped_s = 0.0
        self._real = loop.time

    def __call__(self) -> float:
        return self._real() + self.skipped_s


def start_ask(ref: ActorRef[Any], message: Any) -> asyncio.Future[Any]:
    """Send an ask now, and return the future of its reply."""
    return asyncio.wrap_future(ref.ask_future(message, math.inf))
