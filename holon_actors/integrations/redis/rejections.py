"""Turns the error responses that a consumer gets from Redis into `BrokerRefused`.

`BrokerRefused` tells a consumer that Redis responds but has rejected a request. The error names the
command and the key, and has redis-py's error as its `__cause__`. The functions `is_...` look at
that cause.
"""

from holon_actors.integrations.consuming.source import BrokerRefused
from holon_actors.integrations.redis.connection import is_outage

# Parts of the responses that mean that a stream or its group does not exist.
_MISSING = ("NOGROUP", "no such key", "key no longer exists")


def rejection(error: Exception, command: str, key: str) -> BrokerRefused:
    """Return the error for a response of Redis, which becomes its cause."""
    from redis import exceptions  # noqa: PLC0415  # an extra

    from holon_actors.integrations.redis.failures import response_of  # noqa: PLC0415  # an extra

    verb = "rejected"
    text = str(error)
    if isinstance(error, exceptions.OutOfMemoryError):
        verb = "is full and rejected"
    elif isinstance(error, exceptions.NoPermissionError):
        verb = "denied permission for"
        text = response_of(error)
    rejected = BrokerRefused(f"Redis {verb} {command} on {key}: {text}")
    rejected.__cause__ = error
    return rejected


class Naming:
    """A block in which an error response of Redis raises `BrokerRefused`."""

    def __init__(self, command: str, *keys: str) -> None:
        self._command = command
        self._keys = keys

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if error is None:
            return
        from redis.exceptions import ResponseError  # noqa: PLC0415  # an extra

        if isinstance(error, ResponseError):
            raise rejection(error, self._command, " and ".join(self._keys))


def is_temporary(rejected: BrokerRefused) -> bool:
    """Return whether a rejection ends without a change of the consumer's settings."""
    return rejected.__cause__ is not None and is_outage(rejected.__cause__)


def is_not_permitted(rejected: BrokerRefused) -> bool:
    """Return whether the user lacks a permission."""
    from redis.exceptions import NoPermissionError  # noqa: PLC0415  # an extra

    return isinstance(rejected.__cause__, NoPermissionError)


def is_group_missing(rejected: BrokerRefused) -> bool:
    """Return whether the stream or its group does not exist."""
    return any(text in str(rejected.__cause__) for text in _MISSING)
