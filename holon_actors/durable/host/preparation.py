"""Opens the resources of steps, and starts their worker processes, before the first job runs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any

from holon_actors.durable.replay import flows_named_in
from holon_actors.flows import Flow
from holon_actors.flows.combinators.waiting import ChildBody
from holon_actors.flows.requirements import labels_of
from holon_actors.flows.stages import summary_of
from holon_actors.runtime import Engine, WrongIsolation, preparation

AnyFlow = Flow[Any, Any]


async def prepare_steps(engine: Engine, flows: Iterable[AnyFlow], labels: frozenset[str]) -> None:
    """Prepare the steps of flows that an engine with these labels runs. Those of a durable function
    are the flows that it refers to by a plain name. Raises `ResourceError`.
    """
    seen: set[tuple[AnyFlow, Any]] = set()
    for step, isolation in (each for flow in flows for each in _steps_of(flow, None, seen)):
        is_in_process = "process" in (isolation, step.settings.isolation)
        if (is_in_process or summary_of(step).resources) and labels_of(step) <= labels:
            with suppress(WrongIsolation):  # each job gets that error
                placement = engine._isolations.placement_of(step, isolation)
                await preparation.prepare(engine._engine_state, step.meta.name, placement)


def _steps_of(
    flow: AnyFlow, inherited: Any, seen: set[tuple[AnyFlow, Any]]
) -> Iterator[tuple[AnyFlow, Any]]:
    """Yield the functions that a flow calls as steps, with inherited isolations."""
    if isinstance(flow.body, ChildBody) or (flow, inherited) in seen:
        return
    seen.add((flow, inherited))
    own = flow.settings.isolation
    if flow.body.parts:
        for part in flow.body.parts:
            yield from _steps_of(part.flow, inherited if own == "auto" else own, seen)
    elif flow.meta.durable:
        named, starts_children = flows_named_in(flow.body.wrapped_function)
        for each in () if starts_children else named:  # a child may be for another engine
            yield from _steps_of(each, None, seen)
    else:
        yield flow, inherited if own == "auto" and inherited != "inline" else None
