"""The nodes of a simulation: actor systems that can crash, restart, pause and resume.

A `Life` is one simulated node from a start to its crash, and `NODE` holds the life whose code is
running. A restart starts a new life. A *paused* node runs no code, as after SIGSTOP. A *busy* node
runs none either, but keeps its connections.
"""

import asyncio
import contextvars
import inspect
import math
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeAlias

from holon_actors.actors._shutdown import ShutdownReport
from holon_actors.actors.kernel.lifecycle.subtrees import crash as crash_cell
from holon_actors.actors.kernel.watchers import EndWaiter
from holon_actors.actors.system import ActorSystem
from holon_actors.errors import ConfigError
from holon_actors.testing._kernel.platform import SimPlatform
from holon_actors.testing._loop.life import CRASHED, NODE, PAUSED, UP, Clock, Life
from holon_actors.testing._loop.loop import SimLoop
from holon_actors.testing._loop.timing import Timing
from holon_actors.testing.disk import SimDisk
from holon_actors.testing.errors import UnknownNode

_NS = 1_000_000_000
_BUSY = "busy"

Start: TypeAlias = Callable[[ActorSystem], "Awaitable[object] | object"]


@dataclass(slots=True, eq=False, repr=False)
class SimNode:
    """A node, with its name, options and present life."""

    name: str
    start: Start | None  # spawns the node's actors, at each start
    options: dict[str, Any]  # for `ActorSystem`
    life: Life = field(init=False)
    system: ActorSystem = field(init=False)
    clock: Clock = field(default_factory=Clock)
    lives: int = 0  # how often it has started
    busy: bool = False  # Its life is paused, but its connections stay alive.
    busy_timer: asyncio.TimerHandle | None = None


class SimNodes:
    """The nodes of a run, oldest first."""

    def __init__(self, loop: SimLoop, platform: SimPlatform, disks: Mapping[str, SimDisk]) -> None:
        self._loop = loop
        self._platform = platform
        self._disks = disks  # The run adds a node's disk at its first use.
        self._nodes: dict[str, SimNode] = {}
        self._closed = False

    def states(self) -> dict[str, str]:
        """Return the state of each node by name: "up", "paused", "busy" or "crashed"."""
        return {name: _BUSY if node.busy else node.life.state for name, node in self._nodes.items()}

    def restartable(self) -> list[str]:
        """Return the nodes that have a `start`."""
        return [name for name, node in self._nodes.items() if node.start is not None]

    def system(self, name: str, start: Start | None, options: dict[str, Any]) -> ActorSystem:
        """Return the actor system of the node `name`, and create the node if it does not exist."""
        node = self._nodes.get(name)
        if node is None:
            node = SimNode(name, start, options)
            self._begin(node)
        elif (start is not None and start is not node.start) or options:
            raise ConfigError(f"node {name!r} already exists: pass start= and options on first use")
        return node.system

    def _begin(self, node: SimNode) -> None:
        """Start a new life of a node, with a new actor system."""
        node.lives += 1
        # An empty context: a copy of the caller's would carry the variables of the caller.
        context = contextvars.Context()
        life = Life(node.name, node.lives, node.clock, context)
        context.run(NODE.set, life)
        node.life = life
        node.system = context.run(_make, node.name, node.options)
        self._nodes[node.name] = node
        self._platform.recorder.note("started", node.name)
        if node.start is not None:
            context.run(self._start, node)

    def _start(self, node: SimNode) -> None:
        assert node.start is not None
        started = node.start(node.system)
        if inspect.isawaitable(started):
            work = started if inspect.iscoroutine(started) else _await(started)
            self._loop.create_task(work, name=f"start of {node.name}")

    def crash(self, name: str, torn: bool = False) -> None:
        """End a node at once. Does nothing if the node has already crashed."""
        node = self._node_named(name)
        life = node.life
        if life.state is CRASHED or self._closed:
            return
        self._end_busy(node)
        self._loop.crash(life)
        self._platform.recorder.note("crashed", name)
        self._platform.network.crash(name)
        if name in self._disks:
            self._disks[name].crash(torn=torn)
        self._platform.waits.node_crashed(life, self._platform.foreign)
        system = node.system
        system.events._close()
        for root in filter(None, (system._user, system._own)):
            crash_cell(root, partial(_is_outside, life=life))
        self._end_shutdown(system)
        system.events.subscribe(self._platform.recorded_events, self._platform.record_event)

    def _end_shutdown(self, system: ActorSystem) -> None:
        """End the shutdown of a crashed system, as its own task for that can no longer run."""
        if system._shutdown is None:
            system._shutdown = self._loop.create_future()
        if not system._shutdown.done():
            system._shutdown.set_result(ShutdownReport((), ()))

    def restart(self, name: str) -> ActorSystem:
        """Start a crashed node again, with a new life and the same name. Does nothing if the node
        is not crashed.
        """
        node = self._node_named(name)
        if node.life.state is CRASHED and not self._closed:
            self._begin(node)
        return node.system

    def pause(self, name: str) -> None:
        """Stop a node, as SIGSTOP does, while time goes on."""
        node = self._node_named(name)
        if (node.life.state is UP or node.busy) and not self._closed:
            self._end_busy(node)
            self._loop.pause(node.life)
            self._platform.recorder.note("paused", name)

    def busy(self, name: str, seconds: float | None = None) -> None:
        """Block the event loop of a node that is up or busy, for `seconds` or until `resume`."""
        node = self._node_named(name)
        if seconds is not None and not 0 <= seconds < math.inf:
            raise ConfigError(f"seconds={seconds}: expected a finite number of at least 0, or None")
        if not (node.life.state is UP or node.busy) or self._closed:
            return
        self._end_busy(node)
        self._loop.pause(node.life)
        node.busy = True
        self._platform.network._set_busy(name, True)
        self._platform.recorder.note("busy", name)
        if seconds is not None:
            timing = Timing(self._loop)
            end_ns = timing.now_ns + round(seconds * _NS)
            node.busy_timer = timing.call_at_ns(end_ns, self.resume, name, context=timing.neutral)

    def _end_busy(self, node: SimNode) -> None:
        if node.busy_timer is not None:
            node.busy_timer.cancel()
        if node.busy:
            self._platform.network._set_busy(node.name, False)
        node.busy = False
        node.busy_timer = None

    def resume(self, name: str) -> None:
        """Continue a paused or busy node. Callbacks that have become due run now."""
        node = self._node_named(name)
        self._end_busy(node)
        if node.life.state is PAUSED:
            self._loop.resume(node.life)
            self._platform.recorder.note("resumed", name)

    def skew(self, name: str, offset: float = 0.0, drift: float | None = None) -> None:
        """Move the clock of a node by `offset` seconds, and let it gain `drift` seconds per
        second.
        """
        node = self._node_named(name)
        if drift is not None and drift <= -1:
            raise ConfigError(f"drift={drift}: expected a number above -1, or the clock would stop")
        drift_ppb = None if drift is None else round(drift * _NS)
        self._loop.skew(node.life, round(offset * _NS), drift_ppb)
        pace = "" if drift is None else f", {drift:+g} s a second"
        self._platform.recorder.note("skewed", name, None, f"{offset:+g} s{pace}")

    def close(self) -> None:
        """Resume all nodes, and ignore later crashes, restarts and pauses."""
        self.resume_all()
        self._closed = True

    def forget_starts(self) -> None:
        """Drop the `start` functions, which refer to the simulation. The nodes refer to one
        another, and would keep it in memory.
        """
        for node in self._nodes.values():
            node.start = None

    def resume_all(self) -> None:
        """Resume all paused nodes."""
        for name in self._nodes:
            self.resume(name)

    def recover_all(self) -> None:
        """Resume paused nodes, and restart crashed nodes that have a `start`."""
        for name, node in tuple(self._nodes.items()):
            self.resume(name)
            if node.start is not None:
                self.restart(name)

    def _node_named(self, name: str) -> SimNode:
        node = self._nodes.get(name)
        if node is None:
            raise UnknownNode(name, tuple(self._nodes))
        return node


def _make(name: str, options: dict[str, Any]) -> ActorSystem:
    options.setdefault("bind", f"sim://{name}")
    system = ActorSystem(name, **options)
    system._bind()
    return system


async def _await(started: Awaitable[object]) -> None:
    await started


def _is_outside(watcher: object, life: Life) -> bool:
    """Return True for an actor of another node, and for code that awaits `wait_stopped`."""
    dispatcher = getattr(watcher, "dispatcher", None)
    return isinstance(watcher, EndWaiter) or getattr(dispatcher, "life", life) is not life
