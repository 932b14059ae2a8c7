"""The *nemesis* injects the faults of a `FaultPlan` into a simulated cluster.

Each recurring fault has a separate schedule: it happens, may last for some time, and happens again
after a drawn time. The next partition is planned only after the end of the last. The nemesis
remembers the faults in effect, so that all can be ended at any time. Its timer belongs to no node,
so that crashes and pauses cannot stop it.

Random choices are *drawn* from streams, which record them. A fault makes all its draws before it
takes effect, because the code of a node that it starts may draw from the same streams.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from heapq import heappop, heappush

from holon_actors.testing._choices.chance import S, pick, uniform_ns
from holon_actors.testing._choices.tape import Choices, Stream
from holon_actors.testing._loop.timing import Timing
from holon_actors.testing._nemesis.partitions import draw_partition
from holon_actors.testing._run.cluster import SimNodes
from holon_actors.testing.delays import Exponential
from holon_actors.testing.faults import FaultPlan
from holon_actors.testing.network import SimNetwork

_Action = Callable[[], object]
# A fault in effect: its name, and then its node or the two ends of its link.
_Effect = tuple[str, *tuple[str, ...]]

# The recurring faults, in the order of their first draws. A `FaultPlan` has their times in the
# fields `<fault>_every_s` and `<fault>_lasts_s`.
_FAULTS = ("partition", "reset", "slow", "clog", "crash", "pause", "skew", "busy")
_OUTAGES = ("crash", "pause", "busy")  # The faults that take a node down.


class Nemesis:
    """Causes the faults of a run. The link profile of the plan applies from `start` to `stop`."""

    def __init__(
        self,
        plan: FaultPlan,
        choices: Choices,
        loop: asyncio.AbstractEventLoop,
        network: SimNetwork,
        nodes: SimNodes,
    ) -> None:
        self._plan = plan
        self._net = choices.stream("net")
        self._clock = choices.stream("clock")  # for faults of nodes: crashes, pauses, clocks
        self._timing = Timing(loop)
        self._network = network
        self._nodes = nodes
        self.servers: list[str] = []  # nodes that only faults of the network affect
        self._timer: asyncio.TimerHandle | None = None
        self._agenda: list[tuple[int, int, _Action]] = []  # A heap of (time, number, action).
        self._number = 0
        self._undo: dict[_Effect, _Action] = {}  # The actions that end the faults, oldest first.

    def start(self) -> None:
        """Start causing faults."""
        profile = self._plan.link_profile()
        if profile != self._network.profile:
            self._network.set_links(profile)
        for fault in _FAULTS:
            self._plan_next(fault)
        self._arm()

    def stop(self) -> None:
        """Cause no more faults, end all faults in effect, restart or resume the nodes that were
        brought down, and make all links reliable.
        """
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._agenda.clear()
        in_effect, self._undo = self._undo, {}
        for undo in in_effect.values():
            undo()
        self._network.calm()

    # The agenda

    def _arm(self) -> None:
        """Set the timer for the next action, if there is one."""
        if self._agenda:
            due_ns, _, _ = self._agenda[0]
            self._timer = self._timing.call_at_ns(due_ns, self._fire, context=self._timing.neutral)

    def _fire(self) -> None:
        _, _, action = heappop(self._agenda)
        action()
        self._arm()

    def _plan_next(self, fault: str) -> None:
        """Plan the next time of a fault, if the plan has it."""
        every_s = getattr(self._plan, f"{fault}_every_s")
        if every_s is not None:
            wait_ns = Exponential(every_s).draw_ns(self._stream(fault), f"{fault} after")
            self._after(wait_ns, partial(self._happen, fault))

    def _after(self, wait_ns: int, action: _Action) -> None:
        self._number += 1
        heappush(self._agenda, (self._timing.now_ns + wait_ns, self._number, action))

    def _begin(self, effect: _Effect, cause: _Action, undo: _Action) -> None:
        """Start a fault that lasts, and plan its end."""
        if effect in self._undo:
            return  # already in effect
        self._undo[effect] = undo
        fault = effect[0]
        lasts_s = getattr(self._plan, f"{fault}_lasts_s")
        lasts_ns = Exponential(lasts_s).draw_ns(self._stream(fault), f"{fault} lasts")
        self._after(lasts_ns, partial(self._end, effect))
        cause()

    def _end(self, effect: _Effect) -> None:
        if effect == ("partition",):
            self._plan_next("partition")
        undo = self._undo.pop(effect)
        undo()

    # The faults

    def _happen(self, fault: str) -> None:
        """Cause a fault that is due, and plan its next time."""
        if fault == "partition":
            self._partition()
            return
        self._plan_next(fault)
        if fault == "skew":
            self._skew()
        elif fault in _OUTAGES:
            self._take_down(fault)
        else:
            self._disturb_link(fault)

    def _partition(self) -> None:
        cut = draw_partition(self._net, self._plan.partition_kinds, self._on_network())
        if cut is None:
            self._plan_next("partition")
            return
        storm = self._network.storm
        self._begin(("partition",), partial(storm, cut.pairs, cut.text), partial(storm, ()))

    def _disturb_link(self, fault: str) -> None:
        names = self._on_network()
        if len(names) < 2:
            return
        a = pick(self._net, f"{fault} from", names)
        b = pick(self._net, f"{fault} to", [name for name in names if name != a])

        if fault == "reset":
            self._network.reset(a, b)
        elif fault == "clog":
            hold = partial(self._network.hold, a, b, one_way=True)
            release = partial(self._network.release, a, b, one_way=True)
            self._begin((fault, a, b), hold, release)
        else:
            slow = partial(self._network.slow, a, b, one_way=True)
            self._begin((fault, a, b), partial(slow, self._plan.slow_factor), partial(slow, 1.0))

    def _take_down(self, fault: str) -> None:
        node = self._victim(fault)
        if node is None:
            return
        nodes = self._nodes
        effect = (fault, node)
        if fault == "crash":
            self._begin(effect, partial(nodes.crash, node), partial(nodes.restart, node))
        else:
            suspend = nodes.pause if fault == "pause" else nodes.busy
            self._begin(effect, partial(suspend, node), partial(nodes.resume, node))

    def _skew(self) -> None:
        names = list(self._nodes.states())
        if not names:
            return
        node = pick(self._clock, "skew node", names)
        offset_s = self._signed("skew step", self._plan.skew_step_s)
        drift = self._signed("skew drift", self._plan.skew_drift)

        # This skew replaces an earlier one of the node, also in the order in which faults end.
        self._undo.pop(("skew", node), None)
        self._undo["skew", node] = partial(self._nodes.skew, node, 0.0, 0.0)
        self._nodes.skew(node, offset_s, drift)

    # Helpers

    def _stream(self, fault: str) -> Stream:
        return self._clock if fault in _OUTAGES or fault == "skew" else self._net

    def _on_network(self) -> list[str]:
        return list(dict.fromkeys((*self._nodes.states(), *self.servers)))

    def _victim(self, fault: str) -> str | None:
        """Draw a node to take down. Returns None if none is up, or too many are down."""
        states = self._nodes.states()
        restartable = self._nodes.restartable()
        limit = self._plan.down_max
        if limit is None:
            limit = max(1, (len(restartable) - 1) // 2)
        candidates = [node for node in restartable if states[node] == "up"]
        down_count = len(restartable) - len(candidates)
        if not candidates or down_count >= limit:
            return None
        return pick(self._clock, f"{fault} node", candidates)

    def _signed(self, label: str, most: float) -> float:
        """Draw a number from `-most` to `most`."""
        if not most:
            return 0.0
        size_ns = uniform_ns(self._clock, label, most)
        sign = -1 if self._clock.draw(f"{label} back", 2) else 1
        return sign * size_ns / S
