"""Opens the resources of steps, and starts their worker processes, before the first job runs.

Servers and workers do this at their start. So a resource that cannot be opened is reported at once,
and the first job does not wait for a process.

A step's *isolation* says where it runs, such as in a thread or a worker process. *Labels* name what
an engine has, such as "gpu", and a flow may require some.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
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
    visited: set[tuple[AnyFlow, Any]] = set()
    steps = chain.from_iterable(_steps_of(flow, None, visited) for flow in flows)
    for step, isolation in steps:
        is_in_process = "process" in (isolation, step.settings.isolation)
        has_preparation = is_in_process or summary_of(step).resources
        if has_preparation and labels_of(step) <= labels:
            with suppress(WrongIsolation):  # Each job of the flow fails with that error.
                placement = engine._isolations.placement_of(step, isolation)
                await preparation.prepare(engine._engine_state, step.meta.name, placement)


def _steps_of(
    flow: AnyFlow, inherited: Any, visited: set[tuple[AnyFlow, Any]]
) -> Iterator[tuple[AnyFlow, Any]]:
    """Yield the functions that a flow calls as steps, with inherited isolations."""
    if isinstance(flow.body, ChildBody) or (flow, inherited) in visited:
        return
    visited.add((flow, inherited))
    inherits = flow.settings.isolation == "auto"
    if flow.body.parts:
        isolation = inherited if inherits else flow.settings.isolation
        for part in flow.body.parts:
            yield from _steps_of(part.flow, isolation, visited)
    elif flow.meta.durable:
        named, starts_children = flows_named_in(flow.body.wrapped_function)
        # Any of the named flows may be a child, which may be for another engine.
        if not starts_children:
            for step in named:
                yield from _steps_of(step, None, visited)
    elif inherits and inherited != "inline":
        yield flow, inherited
    else:
        yield flow, None
