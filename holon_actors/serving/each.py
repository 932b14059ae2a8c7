"""Runs a flow on one input after the other, in one execution of the engine.

For short flows the engine's work for an execution takes longer than the flow. A batch of inputs
shares it. Each input is still bound and checked as if it had come alone, and an error belongs to
its input.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

from holon_actors.flows import Flow, coerce_input, flow
from holon_actors.flows.schema import ExternalInput
from holon_actors.serving.sent_error import SentError
from holon_actors.util.wire_names import wire_named

__all__ = ["Batch", "Part", "each"]


@wire_named("holon_actors.serving.each.Batch")
@dataclass(slots=True)
class Batch:
    """Several inputs for one flow. A batch can be stopped between two inputs, from any thread."""

    inputs: Sequence[Any]
    clock: Callable[[], float] = field(default=time.monotonic)
    seconds: float = 0.25  # after that the results so far are returned
    stopped: bool = False
    raises: bool = False  # an error fails the execution, so that the engine can retry it

    def __reduce__(self) -> tuple[Any, ...]:
        # Another process has a clock of its own, and cannot be told to stop: it is ended.
        return Batch, (self.inputs, time.monotonic, self.seconds, False, self.raises)


@wire_named("holon_actors.serving.each.Part")
@dataclass(slots=True)
class Part:
    """The results of the first inputs of a batch, up to the first error."""

    results: list[Any]
    error: Exception | None = None  # of the input after those

    def __reduce__(self) -> tuple[Any, ...]:
        return Part, (self.results, None if self.error is None else SentError(self.error))


@lru_cache(maxsize=1_000)
def each(served: Flow[Any, Any], external: bool = False) -> Flow[Any, Any]:
    """Return a flow that takes a `Batch` and returns a `Part`."""
    made = (_each_async if served.is_async else _each_sync)(served, external)
    meta = served.meta
    return flow(made, name=meta.name, isolation=meta.isolation)


def _each_sync(served: Flow[Any, Any], external: bool) -> Callable[[Any], Part]:
    def run(batch: Any) -> Part:  # a hint of its type would be checked each time
        results: list[Any] = []
        ends = batch.clock() + batch.seconds
        for value in map(ExternalInput, batch.inputs) if external else batch.inputs:
            try:
                results.append(served.apply(coerce_input(served, value)))
            except Exception as error:  # the flow's own
                if batch.raises:
                    raise
                return Part(results, error)
            if batch.stopped or batch.clock() > ends:
                break
        return Part(results)

    return run


def _each_async(served: Flow[Any, Any], external: bool) -> Callable[[Any], Any]:
    async def run(batch: Any) -> Part:
        results: list[Any] = []
        ends = batch.clock() + batch.seconds
        for value in map(ExternalInput, batch.inputs) if external else batch.inputs:
            try:
                results.append(await served.apply(coerce_input(served, value)))
            except Exception as error:  # the flow's own
                if batch.raises:
                    raise
                return Part(results, error)
            if batch.stopped or batch.clock() > ends:
                break
        return Part(results)

    return run
