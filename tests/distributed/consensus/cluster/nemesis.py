"""Injects faults at random times, of the kinds that the plan allows."""

from __future__ import annotations

import random
from typing import Any

from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.inputs import (
    ConfigurationChange,
    Transfer,
    Unreachable,
)
from tests.distributed.consensus.cluster.node import Node
from tests.distributed.consensus.cluster.plan import TICK
from tests.distributed.consensus.cluster.rejoining import rejoin_empty
from tests.distributed.consensus.cluster.simulator import Simulator

__all__ = ["Nemesis"]


class Nemesis:
    """The source of faults of a run. `stop` ends it."""

    def __init__(self, simulator: Simulator, rng: random.Random, faults_max: int | None) -> None:
        self._sim = simulator
        self._rng = rng
        self._faults_max = faults_max
        self._stopped = False
        self._cuts = 0
        self.count = 0

    def begin(self) -> None:
        """Schedule the first fault."""
        if self._sim.plan.faults:
            self._later()

    def stop(self) -> None:
        """Inject no more faults. The effects of earlier ones stay."""
        self._stopped = True

    def _later(self) -> None:
        delay = 1 + int(self._sim.plan.fault_every * 2 * self._rng.random())
        self._sim.agenda.at(delay, self._move, None)

    def _move(self, _: Any, __: Any) -> None:
        if self._stopped or self.count == self._faults_max:
            return
        self.count += 1
        kind = self._rng.choice(self._sim.plan.faults)
        if self._sim.trace is not None:
            self._sim.trace.note(self._sim.agenda.now, "!", kind)
        getattr(self, "_" + kind.replace("-", "_"))()
        self._later()

    # Links

    def _links(self, left: list[str], right: list[str], both: bool = True) -> None:
        cut = self._sim.network.cut
        for a in left:
            for b in right:
                if a != b:
                    cut.add((a, b))
                    if both:
                        cut.add((b, a))
        delay = 1 + int(self._sim.plan.heal_mean * 2 * self._rng.random())
        self._cuts += 1
        self._sim.agenda.at(delay, self._mend, None, self._cuts)

    def _mend(self, _: Any, number: int) -> None:
        if number == self._cuts and not self._stopped:
            self._sim.network.cut.clear()

    def _split(self) -> tuple[list[str], list[str]]:
        names = list(self._sim.nodes)
        self._rng.shuffle(names)
        place = 1 + int(self._rng.random() * len(names))
        return names[:place], names[place:]

    def _partition(self) -> None:
        self._sim.network.cut.clear()
        self._links(*self._split())

    def _isolate(self) -> None:
        self._links([self._pick_name()], list(self._sim.nodes))

    def _isolate_leader(self) -> None:
        leader = self._leader()
        if leader is not None:
            self._links([leader.name], list(self._sim.nodes), both=self._rng.random() < 0.7)

    def _asymmetric(self) -> None:
        if self._rng.random() < 0.5:
            self._links(*self._split(), both=False)
        elif self._rng.random() < 0.5:
            self._links([self._pick_name()], list(self._sim.nodes), both=False)
        else:
            self._links(list(self._sim.nodes), [self._pick_name()], both=False)

    def _cut_link(self) -> None:
        self._links([self._pick_name()], [self._pick_name()], both=self._rng.random() < 0.5)

    def _heal(self) -> None:
        self._sim.network.cut.clear()

    def _unreachable(self) -> None:
        node = self._pick()
        if node is not None:
            self._sim.tell(node, Unreachable(self._pick_name()))

    # Members

    def _pick_name(self) -> str:
        return self._rng.choice(list(self._sim.nodes))

    def _pick(self) -> Node | None:
        alive = self._sim.alive
        return self._rng.choice(alive) if alive else None

    def _leader(self) -> Node | None:
        leaders = self._sim.leaders
        return self._rng.choice(leaders) if leaders else None

    def _bring_down(self, node: Node | None) -> None:
        if node is not None:
            self._sim.crash(node)
            delay = 1 + int(self._sim.plan.restart_mean * 2 * self._rng.random())
            self._sim.agenda.at(delay, self._sim.restart, node)

    def _crash(self) -> None:
        self._bring_down(self._pick())

    def _crash_leader(self) -> None:
        self._bring_down(self._leader())

    def _crash_all(self) -> None:
        for node in list(self._sim.nodes.values()):
            if node.alive:
                self._bring_down(node)

    def _pause(self) -> None:
        self._stop_for_a_while(self._pick())

    def _pause_leader(self) -> None:
        self._stop_for_a_while(self._leader())

    def _stop_for_a_while(self, node: Node | None) -> None:
        if node is not None and not node.paused:
            self._sim.pause(node)
            delay = 1 + int(self._rng.random() * 4 * self._sim.plan.settings.election_ticks * TICK)
            self._sim.agenda.at(delay, self._resume, node, node.life)

    def _resume(self, node: Node, life: int) -> None:
        if node.life == life:
            catch_up = self._sim.plan.settings.lease_reads or self._rng.random() < 0.5
            self._sim.resume(node, catch_up)

    def _slow_leader(self) -> None:
        """Make the leader's clock the slowest, so that its lease lasts as long as possible."""
        leader = self._leader()
        if leader is not None:
            slowest = max(self._sim.nodes.values(), key=lambda node: node.period)
            leader.period, slowest.period = slowest.period, leader.period

    def _slow_disk(self) -> None:
        node = self._pick()
        if node is not None:
            node.slow_until = self._sim.agenda.now + int(self._rng.random() * 20 * TICK)

    def _hang_disk(self) -> None:
        self._hang(self._pick())

    def _hang_leader(self) -> None:
        self._hang(self._leader())

    def _hang(self, node: Node | None) -> None:
        if node is not None:
            lasts = int(self._rng.random() * 10 * self._sim.plan.settings.election_ticks * TICK)
            node.hangs_until = self._sim.agenda.now + lasts

    # Members and leaders by request

    def _transfer(self) -> None:
        leader = self._leader() if self._rng.random() < 0.9 else self._pick()
        if leader is not None:
            target = None if self._rng.random() < 0.3 else self._pick_name()
            request = self._sim.clients.request(leader, "transfer")
            self._sim.tell(leader, Transfer(request, target))

    def _transfer_deaf(self) -> None:
        """Have a leader transfer its leadership without receiving any replies."""
        leader = self._leader()
        if leader is not None:
            request = self._sim.clients.request(leader, "transfer")
            self._sim.tell(leader, Transfer(request))
            self._links(list(self._sim.nodes), [leader.name], both=False)

    def _change(self) -> None:
        leader = self._leader() if self._rng.random() < 0.95 else self._pick()
        if leader is None:
            return
        for _ in range(1 if self._rng.random() < 0.8 else 2):  # two at once: one is refused
            wish = self._wish(leader.configuration)
            for name, _address in wish.get("add", ()) + wish.get("learn", ()):
                node = self._sim.nodes[name]
                if self._sim.plan.rejoins_empty:
                    rejoin_empty(self._sim, node)
                if not node.alive and self._rng.random() < 0.9:
                    self._sim.start(node)
            if not leader.alive:
                return  # it was no leader, and has been emptied
            request = self._sim.clients.request(leader, "change")
            # Forced changes reach the states in which members fail right after the check.
            self._sim.tell(leader, ConfigurationChange(request, **wish, force=request % 2 == 0))

    def _wish(self, now: Configuration) -> dict[str, Any]:
        """Return a change of one to three members, valid or not."""
        wish: dict[str, Any] = {}
        names = list(self._sim.nodes)
        self._rng.shuffle(names)
        for name in names[: self._rng.choice((1, 1, 1, 2, 3))]:
            if self._rng.random() < 0.1:
                kind = self._rng.choice(("add", "learn", "promote", "demote", "remove"))
            elif name in now.voters:
                kind = self._rng.choice(("remove", "remove", "demote"))
            elif name in now.learners:
                kind = self._rng.choice(("promote", "promote", "remove"))
            else:
                kind = self._rng.choice(("add", "add", "learn"))
            what = (name, f"x:{name}") if kind in {"add", "learn"} else name
            wish[kind] = (*wish.get(kind, ()), what)
        return wish
