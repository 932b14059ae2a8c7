"""Where the steps of an engine run, and the slots that they wait for."""

from __future__ import annotations

from typing import Any, Protocol

from holon_actors.durable.claiming import Limits
from holon_actors.durable.connection import BackgroundTasks, StoreConnection
from holon_actors.durable.replay import Call, Step
from holon_actors.durable.rows import Head
from holon_actors.runtime import Engine
from holon_actors.runtime.errors import WrongIsolation
from holon_actors.runtime.execution import Execution

__all__ = ["StepSlots"]


class StandIn(Protocol):
    """Runs the steps of a test. They skip `rate_limit` and `throttle`, which use real time."""

    def submit(self, engine: Engine, head: Head, call: Call) -> Execution[Any]:
        """Start an attempt of a step."""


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
        self.stand_in: StandIn | None = None
        self.limits = Limits(connection, engine_id, tasks.spawn, max_concurrency)

    def is_in_process(self, step: Step) -> bool:
        """Return whether a step runs in a worker process."""
        try:
            placement = self.engine._isolations.placement_of(step.flow, step.isolation)
        except WrongIsolation:  # the step fails with it when it is called
            return False
        return placement.isolation == "process"
