"""Refuses arguments and input that cannot work, before they travel."""

from __future__ import annotations

import math
from typing import Any

from holon_transports import CodecError

from holon_actors.distributed.messages import OpenJob
from holon_actors.distributed.packed import pack
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow, FlowInputError
from holon_actors.flows._function import FunctionBody
from holon_actors.flows.schema import coerce_input
from holon_actors.flows.shape import entry_of

__all__ = ["InputCheck", "check_opening", "check_reduce"]

_ID_MAX = 255  # all clients see it in the list of jobs
_SAMPLE = 16  # elements of a partition: the workers check all


def check_opening(opening: OpenJob) -> None:
    """Check what the user has said of a job. Raises `ConfigError`, and `CodecError` for a context
    that cannot be sent: a coordinator would drop the message, and the client wait for ever.
    """
    timeout: Any = opening.timeout_s  # users may have passed anything
    priority: Any = opening.priority
    hash_key: Any = opening.hash_key
    if timeout is not None and (not isinstance(timeout, int | float) or math.isnan(timeout)):
        raise ConfigError(f"timeout={timeout!r}: expected a number of seconds or None")
    if not isinstance(priority, int) or not -(2**63) <= priority < 2**63:
        raise ConfigError(f"priority={priority!r}: expected a 64-bit integer")
    if not isinstance(hash_key, str | None):
        raise ConfigError(f"hash_key={hash_key!r}: expected a string or None")
    identity: Any = opening.id
    if not isinstance(identity, str) or not identity.isprintable() or len(identity) > _ID_MAX:
        raise ConfigError(
            f"id={identity!r:.60}: expected a printable string of at most {_ID_MAX} characters"
        )
    if opening.context and opening.code is None:  # a backend pickles it
        try:
            pack(opening.context)
        except CodecError as error:
            error.add_note(f"context of flow {opening.flow!r}")
            raise


def check_reduce(reduce: Any, partition: str | None) -> None:
    """Check the function that joins the results of slices. Raises `ConfigError`."""
    if reduce is None:
        return
    if not callable(reduce):
        raise ConfigError(f"reduce={reduce!r}: expected a function, such as sum")
    if partition is None:
        raise ConfigError("reduce= combines the results of slices, so it needs partition=")


class InputCheck:
    """Knows what a flow takes. Of one that is known by its name only the workers know it."""

    def __init__(self, flow: Flow[Any, Any]) -> None:
        self._flow = flow

    def items(self, items: list[Any], first: int) -> None:
        """Check the items of a map. Raises `FlowInputError`, which names the task."""
        for number, item in enumerate(items, first):
            try:
                coerce_input(self._flow, item)
            except FlowInputError as error:
                error.add_note(f"input of task {number} of flow {self._flow.meta.name!r}")
                raise

    def partition(self, name: str, data: Any, others: dict[str, Any] | None) -> None:
        """Check the parameter that gets slices. Raises `FlowInputError`."""
        body = entry_of(self._flow).body
        if not isinstance(body, FunctionBody):
            return
        parameters = body.parameters
        if name not in parameters.names and not parameters.takes_any_keyword:
            there = ", ".join(parameters.names) or "none"
            text = f"partition={name!r}: the flow has no such parameter; parameters: {there}"
            raise FlowInputError(self._flow.meta.name, None, text)
        sample = data[:_SAMPLE]
        by_name = others or parameters.shape == "many"
        coerce_input(self._flow, {**(others or {}), name: sample} if by_name else sample)
