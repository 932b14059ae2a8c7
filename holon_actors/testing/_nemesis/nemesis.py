"""Carries out the faults of a fault plan on a simulated cluster, at the times that `FaultPlanner`
decides.

Its timers belong to no node, so that crashes and pauses cannot stop them.
"""

import asyncio
from typing import Protocol

from holon_actors.testing._loop.timing import Timing
from holon_actors.testing._nemesis import acts
from holon_actors.testing.faults import FaultPlan
from holon_actors.testing.network import SimNetwork


class FaultTarget(Protocol):
    """The nodes that a nemesis acts on. Methods that make no sense in the present state of a node
    do nothing.
    """

    def states(self) -> dict[str, str]:
        """Return the state of each node by name: "up", "paused", "busy" or "crashed"."""
        ...

    def restartable(self) -> list[str]:
        """Return the nodes that may be crashed and paused."""
        ...

    def crash(self, name: str) -> None: ...
    def restart(self, name: str) -> object: ...
    def pause(self, name: str) -> None: ...
    def busy(self, name: str) -> None: ...
    def resume(self, name: str) -> None: ...
    def skew(self, name: str, offset: float, drift: float | None) -> None: ...


class Nemesis:
    """Causes the faults of a run. The link profile of the plan applies from `start` to `stop`."""

    def __init__(
        self,
        plan: FaultPlan,
        choices: acts.Streams,
        loop: asyncio.AbstractEventLoop,
        network: SimNetwork,
        target: FaultTarget,
    ) -> None:
        self._plan = plan
        self._planner = acts.FaultPlanner(plan, choices)
        self._timing = Timing(loop)
        self._network = network
        self._target = target
        self.servers: list[str] = []  # see `NodesView`
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Start causing faults."""
        profile = self._plan.link_profile()
        if profile != self._network.profile:
            self._network.set_links(profile)
        self._planner.begin(self._timing.now_ns)
        self._arm()

    def stop(self) -> None:
        """Cause no more faults, end all faults in effect, restart or resume the nodes that were
        brought down, and make all links reliable.
        """
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        for act in self._planner.end():
            self._perform(act)
        self._network.calm()

    def _arm(self) -> None:
        """Set the timer for the planner's next action, if it has one."""
        due_ns = self._planner.next_ns
        if due_ns is not None:
            neutral = self._timing.neutral
            self._timer = self._timing.call_at_ns(due_ns, self._fire, context=neutral)

    def _fire(self) -> None:
        view = acts.NodesView(self._target.states(), self._target.restartable(), self.servers)
        for act in self._planner.due(self._timing.now_ns, view):
            self._perform(act)
        self._arm()

    def _perform(self, act: acts.Act) -> None:
        match act:
            case acts.Storm(pairs, text):
                self._network.storm(pairs, text)
            case acts.Reset(a, b):
                self._network.reset(a, b)
            case acts.Slow(a, b, factor):
                self._network.slow(a, b, factor, one_way=True)
            case acts.Clog(a, b):
                self._network.hold(a, b, one_way=True)
            case acts.Unclog(a, b):
                self._network.release(a, b, one_way=True)
            case _:
                self._perform_on_node(act)

    def _perform_on_node(self, act: acts.NodeAct) -> None:
        match act:
            case acts.Crash(node):
                self._target.crash(node)
            case acts.Restart(node):
                self._target.restart(node)
            case acts.Pause(node):
                self._target.pause(node)
            case acts.Busy(node):
                self._target.busy(node)
            case acts.Resume(node):
                self._target.resume(node)
            case acts.Skew(node, offset_s, drift):
                self._target.skew(node, offset_s, drift)
