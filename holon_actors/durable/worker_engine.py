"""What the commands that serve a `DurableEngine` may do with it, beyond its public interface."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.durable.engine import DurableEngine
    from holon_actors.flows import Flow
    from holon_actors.persistence.connection import StoreConnection


@dataclass(frozen=True, slots=True)
class WorkerEngine:
    """The operations of a worker on its engine."""

    engine: DurableEngine

    def run_on(self, system: ActorSystem) -> None:
        """Give the engine its actor system, before it starts."""
        self.engine._given_system = system

    def declare(self, sources: Iterable[str], imported: Iterable[Flow[Any, Any]]) -> None:
        """Record what the worker was told to load, and the flows that this only imports."""
        registry = self.engine._registry
        registry.worker_sources = list(sources)
        for flow in imported:
            registry.add_imported(flow)

    def prepare_at_start(self) -> None:
        """Have the resources of the flows opened, and their checks built, before any job runs."""
        self.engine._prepares = True

    def limit_jobs(self, max_jobs: int | None) -> None:
        """Have the engine take no further job after this many."""
        self.engine._max_jobs = max_jobs

    def before_stop(self, callback: Callable[[], None]) -> None:
        """Call `callback` when the running engine starts to stop its parts."""
        self.engine._parts.callback(callback)

    def watch_close(self, listener: Callable[[Exception], None]) -> None:
        """Call `listener` if the engine or that of its steps closes, also by a shutdown."""
        self.engine._close_listeners.append(listener)

    def companion(self, flows: Iterable[Flow[Any, Any]]) -> DurableEngine:
        """Return a second engine with one slot of its own, which shares this one's connections."""
        engine = self.engine
        return type(engine)(
            engine._store,
            list(flows),
            max_concurrency=1,
            lease=engine._lease_s,
            retention=engine._retention_s,
        )

    def connection(self) -> StoreConnection:
        """Return the engine's connection to its store for the running event loop."""
        return self.engine._jobs.connection

    def store_failure(self, connection: StoreConnection) -> str | None:
        """Return why the store is unavailable, or None. Until the start, `connection` decides."""
        runner = self.engine._runner
        return (connection if runner is None else runner.connection).why_unavailable

    def entity_types(self) -> list[str]:
        """Return the names of the entities that the engine hosts."""
        return sorted(self.engine._stored_classes)

    def engine_id(self) -> str | None:
        """Return the id under which the engine has joined the others, or None."""
        runner = self.engine._runner
        return None if runner is None else runner.fleet.engine_id
