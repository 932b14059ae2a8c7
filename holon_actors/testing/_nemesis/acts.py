"""The actions of a nemesis as values, and the planner that decides on their times. Pure code
without a clock or an event loop.

The *nemesis* injects the faults of a `FaultPlan` into a simulation. An *act* is one thing that it
does, such as `Crash` or `Restart`. Random choices are *drawn* from streams, which record them.

Each recurring fault has a separate schedule: it happens, may last for some time, and happens again
after a drawn time. The next partition is planned only after the end of the last. The planner
remembers the faults in effect, so that all can be ended at any time.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from heapq import heappop, heappush
from typing import Protocol, TypeAlias

from holon_actors.testing._choices.chance import S, pick, uniform_ns
from holon_actors.testing._choices.tape import Stream
from holon_actors.testing._nemesis.partitions import draw_partition
from holon_actors.testing.delays import Exponential
from holon_actors.testing.faults import FaultPlan


@dataclass(frozen=True)
class Storm:
    """Cut off exactly these pairs of sending and receiving node from now on. `text` describes the
    cuts in the trace.
    """

    pairs: tuple[tuple[str, str], ...]
    text: str


@dataclass(frozen=True)
class _OnLink:
    a: str
    b: str


class Reset(_OnLink):
    """Break the connection once."""


class Clog(_OnLink):
    """Hold back all frames, without losing any."""


class Unclog(_OnLink):
    """Deliver the frames that are held back."""


@dataclass(frozen=True)
class Slow(_OnLink):
    factor: float  # of all delays; 1.0 ends the fault


@dataclass(frozen=True)
class _OnNode:
    node: str


class Crash(_OnNode):
    """Crash the node."""


class Restart(_OnNode):
    """Restart the node with its durable data."""


class Pause(_OnNode):
    """Stop the node without warning."""


class Busy(_OnNode):
    """Block the event loop of the node."""


class Resume(_OnNode):
    """Continue the node."""


@dataclass(frozen=True)
class Skew(_OnNode):
    offset_s: float
    drift: float


NodeAct: TypeAlias = Crash | Restart | Pause | Busy | Resume | Skew
Act: TypeAlias = Storm | Reset | Slow | Clog | Unclog | NodeAct

_CALM = Storm((), "")

# The recurring faults, in the order of their first draws. A `FaultPlan` has their times in the
# fields `<fault>_every_s` and `<fault>_lasts_s`.
_FAULTS = ("partition", "reset", "slow", "clog", "crash", "pause", "skew", "busy")
# The faults that take a node down, with the actions that start and end them.
_OUTAGES: dict[str, tuple[Callable[[str], Act], Callable[[str], Act]]] = {
    "crash": (Crash, Restart),
    "pause": (Pause, Resume),
    "busy": (Busy, Resume),
}


@dataclass(frozen=True)
class NodesView:
    """The present state of the cluster."""

    states: dict[str, str]  # node -> "up", "paused", "busy" or "crashed", oldest first
    restartable: Sequence[str]
    servers: Sequence[str] = ()  # nodes that only faults of the network affect

    @property
    def nodes(self) -> list[str]:
        return list(self.states)

    @property
    def on_network(self) -> list[str]:
        return list(dict.fromkeys((*self.states, *self.servers)))

    @property
    def candidates(self) -> list[str]:
        """The nodes that may be crashed or paused."""
        return [node for node in self.restartable if self.states[node] == "up"]

    @property
    def down(self) -> int:
        return sum(self.states[node] != "up" for node in self.restartable)


class Streams(Protocol):
    def stream(self, name: str) -> Stream: ...


class FaultPlanner:
    """Decides which fault happens when, according to a fault plan."""

    def __init__(self, plan: FaultPlan, choices: Streams) -> None:
        self._plan = plan
        self._net = choices.stream("net")
        self._clock = choices.stream("clock")  # for faults of nodes: crashes, pauses, clocks
        # A heap of (time, number, function). The function returns the actions for that time.
        self._agenda: list[tuple[int, int, Callable[[int, NodesView], list[Act]]]] = []
        self._number = 0
        self._undo: dict[Act, Act] = {}  # faults in effect -> the actions that end them, in order

    def begin(self, now_ns: int) -> None:
        """Plan the first time of each fault."""
        for fault in _FAULTS:
            self._next(fault, now_ns)

    @property
    def next_ns(self) -> int | None:
        """The time of the next action, or None if there is none."""
        return self._agenda[0][0] if self._agenda else None

    def due(self, now_ns: int, view: NodesView) -> list[Act]:
        """Return the actions of the first plan that is due, if any."""
        if not self._agenda or self._agenda[0][0] > now_ns:
            return []
        _, _, plan_actions = heappop(self._agenda)
        return plan_actions(now_ns, view)

    def end(self) -> list[Act]:
        """Plan no more faults, and return the actions that end all faults in effect."""
        self._agenda.clear()
        undo = list(self._undo.values())
        self._undo = {}
        return undo

    # The schedules of the faults

    def _happen(self, fault: str, now_ns: int, view: NodesView) -> list[Act]:
        """Return the acts of a fault that is due, and plan its next time."""
        if fault == "partition":
            return self._partition(now_ns, view)
        self._next(fault, now_ns)
        if fault == "skew":
            return self._skew(view)
        if fault in _OUTAGES:
            return self._outage(fault, now_ns, view)
        return self._link_fault(fault, now_ns, view)

    def _partition(self, now_ns: int, view: NodesView) -> list[Act]:
        cut = draw_partition(self._net, self._plan.partition_kinds, view.on_network)
        again = partial(self._next, "partition")
        if cut is None:
            again(now_ns)
            return []
        return self._lasting(now_ns, "partition", Storm(cut.pairs, cut.text), _CALM, again)

    def _link_fault(self, fault: str, now_ns: int, view: NodesView) -> list[Act]:
        pair = self._pair(view, fault)
        if pair is None:
            return []
        if fault == "reset":
            return [Reset(*pair)]
        if fault == "clog":
            return self._lasting(now_ns, fault, Clog(*pair), Unclog(*pair))
        return self._lasting(now_ns, fault, Slow(*pair, self._plan.slow_factor), Slow(*pair, 1.0))

    def _outage(self, fault: str, now_ns: int, view: NodesView) -> list[Act]:
        node = self._victim(view, fault)
        if node is None:
            return []
        start, end = _OUTAGES[fault]
        return self._lasting(now_ns, fault, start(node), end(node))

    def _skew(self, view: NodesView) -> list[Act]:
        plan = self._plan
        if not view.nodes:
            return []
        node = pick(self._clock, "skew node", view.nodes)
        act = Skew(
            node,
            self._signed("skew step", plan.skew_step_s),
            self._signed("skew drift", plan.skew_drift),
        )
        for old in [a for a in self._undo if isinstance(a, Skew) and a.node == node]:
            del self._undo[old]
        self._undo[act] = Skew(node, 0.0, 0.0)
        return [act]

    # Helpers

    def _next(self, fault: str, now_ns: int) -> None:
        """Plan the next time of a fault, if the plan has it."""
        every_s = getattr(self._plan, f"{fault}_every_s")
        if every_s is not None:
            wait_ns = Exponential(every_s).draw_ns(self._stream(fault), f"{fault} after")
            self._at(now_ns + wait_ns, partial(self._happen, fault))

    def _lasting(
        self,
        now_ns: int,
        fault: str,
        act: Act,
        undo: Act,
        after: Callable[[int], None] | None = None,
    ) -> list[Act]:
        """Start a fault that lasts, and plan its end. `after` is then called with the time."""
        if act in self._undo:
            return []  # already in effect
        self._undo[act] = undo

        def over(now_ns: int, view: NodesView) -> list[Act]:
            del self._undo[act]
            if after is not None:
                after(now_ns)
            return [undo]

        lasts_s = getattr(self._plan, f"{fault}_lasts_s")
        lasts_ns = Exponential(lasts_s).draw_ns(self._stream(fault), f"{fault} lasts")
        self._at(now_ns + lasts_ns, over)
        return [act]

    def _at(self, time_ns: int, course: Callable[[int, NodesView], list[Act]]) -> None:
        self._number += 1
        heappush(self._agenda, (time_ns, self._number, course))

    def _stream(self, fault: str) -> Stream:
        return self._clock if fault in _OUTAGES or fault == "skew" else self._net

    def _pair(self, view: NodesView, fault: str) -> tuple[str, str] | None:
        nodes = view.on_network
        if len(nodes) < 2:
            return None
        a = pick(self._net, f"{fault} from", nodes)
        return a, pick(self._net, f"{fault} to", [node for node in nodes if node != a])

    def _victim(self, view: NodesView, fault: str) -> str | None:
        """Draw a node to take down. Returns None if none is up, or too many are down."""
        limit = self._plan.down_max
        if limit is None:
            limit = max(1, (len(view.restartable) - 1) // 2)
        candidates = view.candidates
        if not candidates or view.down >= limit:
            return None
        return pick(self._clock, f"{fault} node", candidates)

    def _signed(self, label: str, most: float) -> float:
        """Draw a number from `-most` to `most`."""
        if not most:
            return 0.0
        size_ns = uniform_ns(self._clock, label, most)
        sign = -1 if self._clock.draw(f"{label} back", 2) else 1
        return sign * size_ns / S
