"""The simulated processes that host the classes of a program."""

import asyncio
import contextvars

from holon_actors import DurableEngine

_SHUTDOWN_S = 30


class Hosts:
    """All hosts of a run. With `flows`, each has an engine that runs those."""

    def __init__(self, world, flows):
        self._world = world
        self._flows = flows
        self.all = []

    def add(self, release):
        self.all.append(Host(self._world, f"h{len(self.all)}", self._flows, release))

    def get(self, number):
        # The shrinker may have removed hosts.
        return self.all[number % self._world.program.host_count]

    def find(self, name):
        return next(host for host in self.all if host.name == name)

    def list_releases(self):
        return {host.release for host in self.all}


class Host:
    """One node of the simulation, through all its restarts."""

    def __init__(self, world, name, flows, release):
        self.name = name
        self.release = release
        self.caller = None  # Its engine or its cluster, while it serves.
        self._world = world
        self._sim = world.sim
        self._flows = flows
        self._context = None  # A task in this context runs in the node, and ends when it crashes.
        self._departure = None  # The callers in the node end when this future does.
        self._sim.node(name, start=self._start, heartbeat=world.heartbeat_s)

    @property
    def has_engine(self):
        return self._flows is not None

    async def _start(self, system):
        world = self._world
        classes = world.session.releases[self.release].values()
        self._context = contextvars.copy_context()
        if self.has_engine:
            caller = DurableEngine(
                world.store, self._flows, entities=classes, system=system, **world.host_limits
            )
            await caller.start()
        else:
            caller = system.cluster
            for cls in classes:
                caller.host(cls, store=world.store, **world.host_limits)
        self._serve(caller)

    def _serve(self, caller):
        self.caller = caller
        self._departure = asyncio.get_running_loop().create_future()

    def _start_task(self, coroutine):
        return asyncio.create_task(coroutine, context=self._context.copy())

    async def run_caller(self, call):
        """Await `call(caller)` in the node, until that leaves. Do nothing if it does not serve."""
        if self.caller is None:
            return
        task = self._start_task(call(self.caller))
        try:
            await asyncio.wait([task, self._departure], return_when=asyncio.FIRST_COMPLETED)
        finally:
            task.cancel()

    def _end_callers(self):
        if self.caller is not None:
            self.caller = None
            self._departure.set_result(None)

    def crash(self):
        self._end_callers()
        self._sim.crash(self.name)

    async def stop(self):
        if self.has_engine:
            await self._stop_engine()
        self._end_callers()
        await asyncio.sleep(0)
        await self._start_task(self._sim.node(self.name).shutdown(_SHUTDOWN_S, drain=True))
        await asyncio.sleep(0.1)  # A crash would drop what is still on the network.
        self.crash()

    def restart(self, release):
        self.release = release
        self._sim.restart(self.name)

    async def _stop_engine(self):
        engine = self.caller
        self._end_callers()
        await asyncio.sleep(0)
        await self._start_task(engine.shutdown(timeout=_SHUTDOWN_S))

    async def restart_engine(self, after_s):
        """Stop the engine and start it again, while its actor system continues."""
        engine = self.caller
        await self._stop_engine()
        await asyncio.sleep(after_s)
        await self._start_task(engine.start())
        self._serve(engine)
