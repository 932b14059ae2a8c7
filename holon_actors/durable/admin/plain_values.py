"""Stored values as JSON data, for tools that do not have the user's classes."""

from __future__ import annotations

from typing import Any, NamedTuple

from holon_transports import CodecError
from holon_transports.codec.stored import record_name

from holon_actors.durable.client import JobClient
from holon_actors.durable.codec import load_error, values
from holon_actors.durable.errors import JobPaused
from holon_actors.durable.rows import Stored

__all__ = ["Plain", "plain_message", "plain_of", "plain_result", "shown_result"]


class Plain(NamedTuple):
    """A value as JSON data. `type` is the name of its class, or None for a plain value."""

    type: str | None
    value: Any

    @property
    def json(self) -> Any:
        """The form that `holon ask` takes: `{"type": "Deposit", "amount": 5}`."""
        if self.type is None:
            return self.value
        is_flat = isinstance(self.value, dict) and "type" not in self.value
        return {"type": self.type} | (self.value if is_flat else {"value": self.value})


def plain_of(data: bytes) -> Plain:
    """Return a stored value. If it cannot be decoded, the value is a string with the reason."""
    try:
        value = values.load_for_operator(data)
        name = record_name(data[2:])
    except CodecError as error:
        return Plain(None, f"<{error}>")
    return Plain(name and name.rpartition(".")[2], value)


def plain_message(stored: Stored) -> Plain:
    """Return the message in a row of an inbox."""
    if stored.update is None:
        return plain_of(stored.data)
    job_id, status, error = stored.update
    result = plain_of(stored.data).value if stored.data else None
    return Plain("JobUpdate", {"id": job_id, "status": status, "result": result, "error": error})


async def plain_result(client: JobClient, job_id: str) -> Any:
    """Wait for a job, and return its result as JSON data. Raises as `await job` does."""
    return values.load_plain(await _result_of(client, job_id), audience="caller")


async def shown_result(client: JobClient, job_id: str) -> Any:
    """Return the result of a job as `plain_result` does, but for an operator."""
    return plain_of(await _result_of(client, job_id)).value


async def _result_of(client: JobClient, job_id: str) -> bytes:
    head, outcome = await client._final_state_of(job_id)
    if outcome is None:
        raise JobPaused(head.id, head.pause_reason or "", head.step, head.error)
    if outcome.is_error:
        raise load_error(outcome.data)
    return outcome.data
