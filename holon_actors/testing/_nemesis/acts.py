"""The actions of a nemesis as values, and the planner that decides on their times. Pure code
without a clock or an event loop.

Each recurring fault has a separate schedule: it happens, may last for some time, and happens again
after a drawn time. The next partition is planned only after the end of the last. The planner
remembers the faults in effect, so that all can be ended at any time.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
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
        self._agenda: list[tuple[int, int, Callable[[int, NodesView], list[Act]]]] = []
        self._number = 0
        self._undo: dict[Act, Act] = {}  # faults in effect -> the actions that end them, in order

    def begin(self, now_ns: int) -> None:
        """Plan the first time of each fault."""
        plan = self._plan
        self._next("partition", plan.partition_every_s, now_ns, self._partition)
        self._next("reset", plan.reset_every_s, now_ns, self._reset)
        self._next("slow", plan.slow_every_s, now_ns, self._slow)
        self._next("clog", plan.clog_every_s, now_ns, self._clog)
        self._next("crash", plan.crash_every_s, now_ns, self._crash)
        self._next("pause", plan.pause_every_s, now_ns, self._pause)
        self._next("skew", plan.skew_every_s, now_ns, self._skew)
        self._next("busy", plan.busy_every_s, now_ns, self._busy)

    @property
    def next_ns(self) -> int | None:
        """The time of the next action, or None if there is none."""
        return self._agenda[0][0] if self._agenda else None

    def due(self, now_ns: int, view: NodesView) -> list[Act]:
        """Return the actions of the first plan that is due, if any."""
        if not self._agenda or self._agenda[0][0] > now_ns:
            return []
        return heappop(self._agenda)[2](now_ns, view)

    def end(self) -> list[Act]:
        """Plan no more faults, and return the actions that end all faults in effect."""
        self._agenda.clear()
        undo, self._undo = list(self._undo.values()), {}
        return undo

    # The schedules of the faults

    def _partition(self, now_ns: int, view: NodesView) -> list[Act]:
        plan = self._plan
        cut = draw_partition(self._net, plan.partition_kinds, view.on_network)
        again = self._course("partition", plan.partition_every_s, self._partition)
        if cut is None:
            again(now_ns)
            return []
        return self._lasting(
            now_ns, "partition", plan.partition_lasts_s, Storm(cut.pairs, cut.text), _CALM, again
        )

    def _reset(self, now_ns: int, view: NodesView) -> list[Act]:
        self._next("reset", self._plan.reset_every_s, now_ns, self._reset)
        pair = self._pair(view, "reset")
        return [Reset(*pair)] if pair else []

    def _slow(self, now_ns: int, view: NodesView) -> list[Act]:
        plan = self._plan
        self._next("slow", plan.slow_every_s, now_ns, self._slow)
        pair = self._pair(view, "slow")
        if pair is None:
            return []
        slow, fast = Slow(*pair, plan.slow_factor), Slow(*pair, 1.0)
        return self._lasting(now_ns, "slow", plan.slow_lasts_s, slow, fast)

    def _clog(self, now_ns: int, view: NodesView) -> list[Act]:
        plan = self._plan
        self._next("clog", plan.clog_every_s, now_ns, self._clog)
        pair = self._pair(view, "clog")
        if pair is None:
            return []
        return self._lasting(now_ns, "clog", plan.clog_lasts_s, Clog(*pair), Unclog(*pair))

    def _crash(self, now_ns: int, view: NodesView) -> list[Act]:
        plan = self._plan
        self._next("crash", plan.crash_every_s, now_ns, self._crash)
        node = self._victim(view, "crash")
        if node is None:
            return []
        return self._lasting(now_ns, "crash", plan.crash_lasts_s, Crash(node), Restart(node))

    def _pause(self, now_ns: int, view: NodesView) -> list[Act]:
        plan = self._plan
        self._next("pause", plan.pause_every_s, now_ns, self._pause)
        node = self._victim(view, "pause")
        if node is None:
            return []
        return self._lasting(now_ns, "pause", plan.pause_lasts_s, Pause(node), Resume(node))

    def _busy(self, now_ns: int, view: NodesView) -> list[Act]:
        plan = self._plan
        self._next("busy", plan.busy_every_s, now_ns, self._busy)
        node = self._victim(view, "busy")
        if node is None:
            return []
        return self._lasting(now_ns, "busy", plan.busy_lasts_s, Busy(node), Resume(node))

    def _skew(self, now_ns: int, view: NodesView) -> list[Act]:
        plan = self._plan
        self._next("skew", plan.skew_every_s, now_ns, self._skew)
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

    def _next(
        self,
        fault: str,
        every_s: float | None,
        now_ns: int,
        course: Callable[[int, NodesView], list[Act]],
    ) -> None:
        if every_s is not None:
            wait_ns = Exponential(every_s).draw_ns(self._stream(fault), f"{fault} after")
            self._at(now_ns + wait_ns, course)

    def _course(
        self, fault: str, every_s: float | None, course: Callable[[int, NodesView], list[Act]]
    ) -> Callable[[int], None]:
        return lambda now_ns: self._next(fault, every_s, now_ns, course)

    def _lasting(
        self,
        now_ns: int,
        fault: str,
        lasts_s: float,
        act: Act,
        undo: Act,
        after: Callable[[int], None] | None = None,
    ) -> list[Act]:
        if act in self._undo:
            return []  # already in effect
        self._undo[act] = undo

        def over(now_ns: int, view: NodesView) -> list[Act]:
            del self._undo[act]
            if after is not None:
                after(now_ns)
            return [undo]

        lasts_ns = Exponential(lasts_s).draw_ns(self._stream(fault), f"{fault} lasts")
        self._at(now_ns + lasts_ns, over)
        return [act]

    def _at(self, time_ns: int, course: Callable[[int, NodesView], list[Act]]) -> None:
        self._number += 1
        heappush(self._agenda, (time_ns, self._number, course))

    def _stream(self, fault: str) -> Stream:
        return self._clock if fault in {"crash", "pause", "busy", "skew"} else self._net

    def _pair(self, view: NodesView, fault: str) -> tuple[str, str] | None:
        nodes = view.on_network
        if len(nodes) < 2:
            return None
        a = pick(self._net, f"{fault} from", nodes)
        return a, pick(self._net, f"{fault} to", [node for node in nodes if node != a])

    def _victim(self, view: NodesView, fault: str) -> str | None:
        limit = self._plan.down_max
        if limit is None:
            limit = max(1, (len(view.restartable) - 1) // 2)
        candidates = view.candidates
        if not candidates or view.down >= limit:
            return None
        return pick(self._clock, f"{fault} node", candidates)

    def _signed(self, label: str, most: float) -> float:
        if not most:
            return 0.0
        size_ns = uniform_ns(self._clock, label, 0, most)
        return (-1 if self._clock.draw(f"{label} back", 2) else 1) * size_ns / S
