"""Where the steps of an engine run, and the slots that they wait for."""

from __future__ import annotations

from holon_actors.actors.system import is_simulated
from holon_actors.durable.claiming import Limits, Slots
from holon_actors.durable.connection import BackgroundTasks, StoreConnection
from holon_actors.durable.host.thread_limits import ThreadLimit
from holon_actors.durable.replay import Step
from holon_actors.runtime import Engine

__all__ = ["StepSlots"]


class StepSlots:
    """The `Engine` that runs steps, its slots, and the limits of single steps."""

    def __init__(
        self,
        connection: StoreConnection,
        tasks: BackgroundTasks,
        engine: Engine,
        *,
        engine_id: str,
        max_concurrency: int,
    ) -> None:
        self.engine = engine
        self.slots = Slots(max_concurrency)
        self.limits = Limits(connection, engine_id, tasks.spawn)
        self._connection = connection
        self._tasks = tasks
        self._thread_limits: dict[str, ThreadLimit] = {}

    def is_in_process(self, step: Step) -> bool:
        """Return whether a step runs in a worker process."""
        return (
            self.engine._isolations.placement_of(step.flow, step.isolation).isolation == "process"
        )

    def thread_limit_of(self, step: Step) -> ThreadLimit | None:
        """Return the limit of a sync step that runs in a thread, or None."""
        if step.flow.is_async or is_simulated(self._connection.loop):
            return None
        if self.engine._isolations.placement_of(step.flow, step.isolation).isolation != "thread":
            return None
        if step.name not in self._thread_limits:
            self._thread_limits[step.name] = ThreadLimit(
                self._connection, self._tasks, self.engine, step.name
            )
        return self._thread_limits[step.name]
