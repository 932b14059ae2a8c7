"""The server of `holon worker --store`: a `DurableEngine` on an actor system of its own."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import Any

from holon_actors.actors import ActorSystem
from holon_actors.actors.remote.endpoints import endpoint_url
from holon_actors.cli.servers.durable_file import DurableFile
from holon_actors.cli.servers.serving import Announcement
from holon_actors.serving.lifecycle import DRAIN_S, STARTING, Lifecycle
from holon_actors.serving.metrics import readings_of

__all__ = ["StoreWorker"]


class StoreWorker(Lifecycle):
    """Runs the jobs, schedules and entities of a file. `settings` are those of `DurableEngine`."""

    def __init__(self, file: DurableFile, system: ActorSystem, **settings: Any) -> None:
        self.engine = file.engine(system=system, **settings)
        self.engine._prepares = True
        self._system = system
        self._connection = self.engine._jobs.connection
        self._schedules = sorted(each.name for each in file.schedules)
        self._stack = AsyncExitStack()

    @property
    def why_not_ready(self) -> str | None:
        """Why the worker runs no jobs now, or None."""
        runner, state = self.engine._runner, self.engine.state
        if (
            failure := (self._connection if runner is None else runner.connection).failure
        ) is not None:
            return f"the store {self._connection.store.name} is unavailable: {failure}"
        return {"running": None, "new": STARTING, "starting": STARTING}.get(state, "draining")

    @property
    def systems(self) -> tuple[ActorSystem, ...]:
        """The actor system of the engine."""
        return (self._system,)

    def metrics(self) -> str:
        """Return the metrics as Prometheus text."""
        return readings_of({}, self.systems).text()

    async def start(self) -> None:
        """Start the actor system and the engine."""
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(self._system)
            await self.engine.start()
            stack.push_async_callback(self.engine.shutdown, 0.0)
            self._stack = stack.pop_all()

    async def drain(self, timeout: float = DRAIN_S) -> int:
        """Release all jobs. Returns the number whose steps did not finish within `timeout`."""
        runner, unfinished = self.engine._runner, list[str]()
        count = asyncio.get_running_loop().call_later(
            timeout, lambda: unfinished.extend(runner.runs if runner else ())
        )
        try:
            await self.engine.shutdown(timeout)
        finally:
            count.cancel()
        return len(unfinished)

    async def stop(self) -> None:
        """End the engine and the actor system."""
        await self._stack.aclose()

    def announcement(self) -> Announcement:
        """Return what the worker prints once it has started."""
        registry, system, store = self.engine._registry, self._system, self._connection.store.name
        names = sorted({name for name, _ in registry.flow_versions})
        text = f"{system.name} runs {', '.join(names) or 'no flows'} from the store {store}"
        address = None if system.endpoint is None else endpoint_url(system.endpoint)
        text += "" if address is None else f" at {address}"
        entities = sorted(self.engine._entities.types)
        text += f"; entities: {', '.join(entities)}" if entities else ""
        text += f"; schedules: {', '.join(self._schedules)}" if self._schedules else ""
        for name, labels in sorted(registry.missing_labels.items()):
            text += f"; {name} requires --label {','.join(labels)}"
        fields: dict[str, Any] = {
            "worker": system.name,
            "address": address,
            "flows": names,
            "store": store,
            "schedules": self._schedules,
            "entities": entities,
        }
        if registry.labels or registry.missing_labels:
            fields |= {"labels": sorted(registry.labels), "lacks_labels": registry.missing_labels}
        return Announcement(text, fields)
