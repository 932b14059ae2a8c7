"""Turns the error responses of Redis to a consumer into errors that name what was refused."""

from __future__ import annotations

from types import TracebackType

from holon_actors.integrations.consuming.source import BrokerRefused

__all__ = ["Naming", "is_group_missing", "is_not_permitted", "is_temporary", "refusal"]

# redis-py removes the code from the text of the errors that have a class, and its versions differ
# in which have one.
_CODES = {
    "OutOfMemoryError": "OOM",
    "ReadOnlyError": "READONLY",
    "NoPermissionError": "NOPERM",
    "ClusterDownError": "CLUSTERDOWN",
    "MasterDownError": "MASTERDOWN",
    "TryAgainError": "TRYAGAIN",
}
_TEMPORARY = frozenset(
    {*_CODES.values(), "BUSY", "LOADING", "MISCONF", "NOREPLICAS", "UNBLOCKED"} - {"NOPERM"}
)
_MEANINGS = {
    "OOM": "Redis is full and",
    "READONLY": "Redis is a replica and",
    "NOPERM": "the user lacks a permission, so Redis",
}
_MISSING = ("NOGROUP", "no such key", "key no longer exists")


def refusal(error: Exception, command: str, key: str) -> BrokerRefused:
    """Return the error for a response of Redis, which becomes its cause."""
    subject = _MEANINGS.get(_code(error), "Redis")
    refused = BrokerRefused(f"{subject} rejected {command} on {key}: {error}")
    refused.__cause__ = error
    return refused


class Naming:
    """A block in which an error response of Redis raises `BrokerRefused`."""

    def __init__(self, command: str, *keys: str) -> None:
        self._command = command
        self._keys = keys

    def __enter__(self) -> None:
        pass

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if error is None:
            return
        from redis.exceptions import ResponseError  # noqa: PLC0415  # an extra, which is there

        if isinstance(error, ResponseError):
            raise refusal(error, self._command, " and ".join(self._keys))


def is_temporary(refused: BrokerRefused) -> bool:
    """Return whether a refusal ends without a change of the consumer's settings."""
    return _code(refused.__cause__) in _TEMPORARY


def is_not_permitted(refused: BrokerRefused) -> bool:
    """Return whether the user lacks a permission."""
    return _code(refused.__cause__) == "NOPERM"


def is_group_missing(refused: BrokerRefused) -> bool:
    """Return whether the stream or its group does not exist."""
    return any(text in str(refused.__cause__) for text in _MISSING)


def _code(error: BaseException | None) -> str:
    return _CODES.get(type(error).__name__) or str(error).partition(" ")[0]
