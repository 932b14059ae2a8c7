"""Shows stored values and messages as JSON data, for tools that do not have the user's classes.

If a job is submitted by the name of its flow, its input is stored without validation. So its
secrets are plain strings that no tool could recognize. Engines therefore record which flows take
secrets, and tools mask the unvalidated input of those flows.
"""

from collections.abc import Collection
from typing import Any, NamedTuple

from holon_transports import CodecError
from holon_transports.codec.stored import struct_name

from holon_actors.persistence.codec import values
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import JobEnd, Stored, keys
from holon_actors.util.values.secret_types import MASK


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
        if is_flat:
            return {"type": self.type, **self.value}
        return {"type": self.type, "value": self.value}


def plain_of(data: bytes) -> Plain:
    """Return a stored value. If it cannot be decoded, the value is a string with the reason."""
    try:
        value = values.load_for_operator(data)
        name = struct_name(data[2:])
    except CodecError as error:
        return Plain(None, f"<{error}>")
    if name:
        _, _, name = name.rpartition(".")
    return Plain(name, value)


def plain_message(stored: Stored) -> Plain:
    """Return the message in a row of an inbox."""
    if stored.update is None:
        return plain_of(stored.data)
    job_id, status, error = JobEnd(*stored.update)
    result = plain_of(stored.data).value if stored.data else None
    return Plain("JobUpdate", {"id": job_id, "status": status, "result": result, "error": error})


async def read_secret_flows(connection: StoreConnection) -> frozenset[str]:
    """Return the names of the flows that take secrets or hidden fields."""
    (rows,) = (await connection.read([keys.under(keys.SECRET_FLOWS)])).rows
    return frozenset(row.value.decode() for row in rows)


def shown_input(data: bytes, flow: str, secret_flows: Collection[str]) -> Plain:
    """Return the stored input of a job, or a mask if it may have a secret or a hidden field."""
    if flow in secret_flows and not values.is_validated(data):
        return Plain(None, MASK)
    return plain_of(data)
