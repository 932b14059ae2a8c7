"""Applies the serializers that a user has put into the settings of a Kafka client.

The clients themselves only get and return bytes, so that a dead letter has the original ones. As in
aiokafka, the functions run in the event loop, and are also called for a missing key or value.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from holon_actors.integrations.consuming.source import Message

Function = Callable[[Any], Any]
SETTINGS = ("key_deserializer", "value_deserializer", "key_serializer", "value_serializer")
BINARY = (bytes, bytearray, memoryview)


@dataclass(frozen=True, slots=True)
class Serializers:
    """The functions of the four settings."""

    key_deserializer: Function | None
    value_deserializer: Function | None
    key_serializer: Function | None
    value_serializer: Function | None

    @classmethod
    def of(cls, client: Mapping[str, Any]) -> Serializers | None:
        """Return the serializers in a client's settings, or None if there are none."""
        functions = [client.get(name) for name in SETTINGS]
        if all(function is None for function in functions):
            return None
        return cls(*functions)

    def read(self, message: Message) -> Any:
        """Return the deserialized value of a message, and set the key that its flow sees."""
        message.deserialized_key = _applied(self.key_deserializer, message.key)
        value = _applied(self.value_deserializer, message.content)
        message.lacks_value = value is None
        return value

    def key_of(self, message: Message) -> bytes | None:
        """Return the key for a result. Without a matching serializer, that is the original key."""
        try:
            key = _applied(self.key_serializer, message.deserialized_key)
        except TypeError, AttributeError:
            if self.key_deserializer is not None:
                raise
            return message.key
        if key is None:
            return None
        return bytes(key) if isinstance(key, BINARY) else message.key

    def value_of(self, result: Any, formatted: Callable[[], bytes | None]) -> Any:
        """Serialize a result. `formatted` returns its bytes in the consumer's format.

        Programs rely on their serializer getting those bytes, as to compress them. So it gets the
        result itself only if it, or the format, rejects the type of its argument.
        """
        if self.value_serializer is None:
            return formatted()
        try:
            return _applied(self.value_serializer, formatted())
        except TypeError, AttributeError:
            return self.value_serializer(result)


def _applied(function: Function | None, value: Any) -> Any:
    """Return `function(value)`. A missing value stays None if the function cannot take that."""
    if function is None:
        return value
    try:
        return function(value)
    except TypeError, AttributeError:
        if value is None:
            return None
        raise
