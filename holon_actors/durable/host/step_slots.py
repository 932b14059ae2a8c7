"""Where the steps of an engine run, and the slots that they wait for."""

from __future__ import annotations

from holon_actors.durable.claiming import Limits
from holon_actors.durable.connection import BackgroundTasks, StoreConnection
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
        self.limits = Limits(connection, engine_id, tasks.spawn, max_concurrency)

    def is_in_process(self, step: Step) -> bool:
        """Return whether a step runs in a worker process."""
        return (
            self.engine._isolations.placement_of(step.flow, step.isolation).isolation == "process"
        )
