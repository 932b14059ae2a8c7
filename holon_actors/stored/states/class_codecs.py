"""Gives a class of stored actors the codec of its state, for its hosts and for the commands."""

from typing import Any

from holon_actors.stored.actor import StoredActor
from holon_actors.stored.states.codec import StateCodec


def make_codec(cls: type[StoredActor[Any]]) -> StateCodec:
    """Return the codec of a class. Raises `ConfigError`."""
    return StateCodec(cls, StoredActor, cls._holon_stored_name, cls._state_version)
