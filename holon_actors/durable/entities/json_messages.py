"""The messages of entities as JSON, for tools that do not have the user's classes."""

from __future__ import annotations

from typing import Any, NamedTuple

from holon_transports.codec.stored import record_name
from holon_transports.errors import CodecError

from holon_actors.actors import message
from holon_actors.durable import values
from holon_actors.durable.rows.entity_layouts import Stored

__all__ = ["JsonMessage", "Plain", "load_ask", "plain_message", "plain_of"]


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
    """Return a stored value. If it cannot be decoded, a text says why."""
    try:
        value, name = values.load_plain(data, allow_nan=True), record_name(data[2:])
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


@message(name="holon.entities.Json")
class JsonMessage:
    """Stands for the message that a JSON text describes. The host builds that, as for `holon
    ask`.
    """

    text: str

    def built(self, entity_class: type | None) -> Any:
        """Return the message. Among classes with the same name, that from the module of the entity
        counts. Raises `MessageRejected`.
        """
        from holon_actors.actors.admin._json_message import message_from  # noqa: PLC0415  # slow

        return message_from(
            self.text, _no_ref, near=entity_class.__module__ if entity_class else ""
        )


def _no_ref(address: str) -> Any:
    raise ValueError("the message of an entity cannot have a reference to an actor")


def load_ask(data: bytes, entity_class: type) -> Any:
    """Return the message of an ask. Raises `CodecError` and `MessageRejected`."""
    loaded = values.load(data)
    return loaded.built(entity_class) if type(loaded) is JsonMessage else loaded
