"""Collects the labels, such as "gpu", that a worker must have to run a flow.

A composition runs on one worker, so that worker needs the labels of all its stages.
"""

from collections.abc import Iterator
from typing import Any

from holon_actors.flows.flow import Flow


def labels_of(flow: Flow[Any, Any]) -> frozenset[str]:
    """Return the labels that a flow and its stages, at any depth, name in `requires`."""
    labels: set[str] = set()
    for stage in stages_of(flow):
        if stage.given_meta is not None:
            labels.update(stage.given_meta.requires)
    return frozenset(labels)


def stages_of(flow: Flow[Any, Any]) -> Iterator[Flow[Any, Any]]:
    """Yield a flow and all flows within it, each once, from left to right."""
    pending = [flow]
    visited = set()
    while pending:
        stage = pending.pop()
        if stage not in visited:
            visited.add(stage)
            yield stage
            pending.extend(part.flow for part in reversed(stage.body.parts))
