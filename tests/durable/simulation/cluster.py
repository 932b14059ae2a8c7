"""Engines on the nodes of a simulation, and the faults that happen to them."""

from __future__ import annotations

import asyncio

from holon_actors.durable import DurableEngine, StoreUnavailable
from holon_actors.testing.delays import Exponential
from holon_actors.testing.profiles import StoreProfile

LEASE_S = 2.0


class Cluster:
    """Engines of one store. One that starts registers what `flows` is at that time."""

    def __init__(self, sim, referee, registered, **options):
        self.sim, self.referee, self.flows = sim, referee, registered
        self.client = DurableEngine(sim.store(), retention="1h")
        self.engines = {}
        self._options = {"lease": LEASE_S, "retention": "1h", **options}
        self._stops = {}

    def pick(self, *choices):
        return choices[self.sim.draw("cluster", len(choices))]

    def start(self, node):
        if node in self.sim.nodes:
            self.sim.restart(node)
            return

        async def run(system):
            store, stop, stopped = self.referee.store(), asyncio.Queue(), asyncio.Event()
            engine = DurableEngine(store, self.flows, system=system, **self._options)
            self.engines[node] = store.engine = engine
            self._stops[node] = stop, stopped
            while engine.state == "new":
                try:
                    await engine.start()
                except StoreUnavailable:
                    continue
            await engine.shutdown(await stop.get())
            stopped.set()

        self.sim.node(node, start=run)

    async def stop(self, node, timeout_s=10.0):
        """Shut an engine down gracefully."""
        await asyncio.sleep(0.001)  # it may have been started just now
        stop, stopped = self._stops[node]
        stop.put_nowait(timeout_s)
        await stopped.wait()
        self.sim.crash(node)

    # --- faults ---

    async def disturb(self, seconds):
        """Let faults happen for some time, and then heal them."""
        sim, nodes = self.sim, list(self.sim.restartable)
        rates = {name: self.pick(0.0, 0.02, 0.1) for name in ("loss", "late", "no_response")}
        sim.store().profile = StoreProfile(delay=Exponential(self.pick(0.001, 0.01, 0.1)), **rates)
        end = sim.time() + seconds
        await asyncio.gather(self._evict(end), *(self._disturb(node, end) for node in nodes))
        sim.store().profile = StoreProfile()

    async def _disturb(self, node, end):
        faults = (self._crash, self._restart, self._pause, self._cut, self._hold)
        self.sim.skew(node, drift=self.pick(0.0, 0.001, -0.05))
        while self.sim.time() < end:
            await asyncio.sleep(self.sim.draw("until the fault", 300) / 100 + 0.001)
            await self.pick(*faults)(node, self.pick(0.1, 1.0, 3.0, 5.0))

    async def _evict(self, end):
        """Release jobs as an engine does that needs the memory, which makes for many replays."""
        every_s = self.pick(0.0, 0.05, 0.3)
        while every_s and self.sim.time() < end:
            await asyncio.sleep(every_s * self.pick(0.3, 1, 2))
            for node, engine in self.engines.items():
                if self.sim.nodes[node] == "up" and engine.state == "running":
                    for run in tuple(engine._runner.runs.values()):
                        engine._runner.context.copy().run(run.release)

    async def _crash(self, node, seconds):
        self.sim.crash(node)
        await asyncio.sleep(seconds / 2)
        self.sim.skew(node, offset=self.pick(0, 30, 3_000))
        self.start(node)

    async def _restart(self, node, seconds):
        await self.stop(node, self.pick(10.0, 0.2, 0.0))
        await asyncio.sleep(seconds / 2)
        self.start(node)

    async def _pause(self, node, seconds):
        self.sim.pause(node)
        await asyncio.sleep(seconds)
        self.sim.resume(node)

    async def _cut(self, node, seconds):
        self.sim.network.cut(*self.pick((node, "store"), ("store", node)), one_way=True)
        await asyncio.sleep(seconds)
        self.sim.network.mend(node, "store")

    async def _hold(self, node, seconds):
        self.sim.network.clog(*self.pick((node, "store"), ("store", node)), seconds, one_way=True)
        await asyncio.sleep(seconds)
