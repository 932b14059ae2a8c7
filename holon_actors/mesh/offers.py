"""What a node tells of its flows, and what a router makes of it."""

from __future__ import annotations

from holon_actors.flows.inputs import Parameters
from holon_actors.flows.stages import is_durable
from holon_actors.mesh.messages import Offer
from holon_actors.serving import ServedFlow
from holon_actors.serving.catalog import hints_digest
from holon_actors.serving.parameters import (
    entry_parameters,
    parameters_as_list,
    parameters_from_list,
)

__all__ = ["offer_of", "parameters_of"]


def offer_of(served: ServedFlow) -> Offer:
    """Return what callers have to know of a flow."""
    parameters = entry_parameters(served.flow)
    return Offer(
        served.name,
        served.version,
        served.tags,
        served.idempotent,
        served.flow.meta.at_most_once,
        None if parameters is None else parameters_as_list(parameters),
        is_durable(served.flow),
        hints_digest(served.flow),
    )


def parameters_of(offer: Offer) -> Parameters | None:
    """Return the parameters that input is checked against before it travels, if there are any. What
    another version tells of them, the node has to check itself.
    """
    return parameters_from_list(offer.parameters)
