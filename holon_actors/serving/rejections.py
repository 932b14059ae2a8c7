"""The errors of flows that are meant for the caller: a `Rejected`, and a failed `validate`."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from typing import Any

from holon_actors.errors import Rejected
from holon_actors.flows import Flow, FlowInputError
from holon_actors.flows.combinators.basic import ValidateBody
from holon_actors.flows.shape import entry_chain
from holon_actors.serving.call import Code

__all__ = ["is_rejection", "rejection_code"]

_log = logging.getLogger("holon_actors")


def is_rejection(error: BaseException | None) -> bool:
    """Return whether the message of a flow's error is meant for the caller."""
    return isinstance(error, Rejected) or (isinstance(error, FlowInputError) and error.by_validate)


def rejection_code(error: BaseException, served: Flow[Any, Any]) -> Code:
    """Log a rejection, and return its code. `INVALID_INPUT` promises that nothing has run."""
    _log.info("flow %r rejected a call: %s: %r", served.meta.name, type(error).__name__, str(error))
    if isinstance(error, FlowInputError):
        raisers = [each for each in _checks_in(served) if each.message == error.reason]
        if len(raisers) == 1 and any(each.body is raisers[0] for each in entry_chain(served)):
            return Code.INVALID_INPUT
    return Code.REJECTED


def _checks_in(flow: Flow[Any, Any]) -> Iterator[ValidateBody]:
    if isinstance(flow.body, ValidateBody):
        yield flow.body
    for part in flow.body.parts:
        yield from _checks_in(part.flow)
