"""What a flow requires of the worker that runs it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from holon_actors.flows.flow import Flow


def labels_of(flow: Flow[Any, Any]) -> frozenset[str]:
    """Return the labels that a flow and its stages, at any depth, name in `requires`."""
    given = (stage.given_meta for stage in stages_of(flow))
    return frozenset(label for meta in given if meta is not None for label in meta.requires)


def stages_of(flow: Flow[Any, Any]) -> Iterator[Flow[Any, Any]]:
    """Yield a flow and all flows within it, each once, from left to right."""
    pending, seen = [flow], set()
    while pending:
        stage = pending.pop()
        if stage not in seen:
            seen.add(stage)
            yield stage
            pending.extend(part.flow for part in reversed(stage.body.parts))
