"""Explains why a broker has rejected a request: a fault of one record, or a missing permission.

Errors are recognized by Kafka's error codes, which aiokafka has in `errno`. An `OSError` has an
`errno` too, with another meaning.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from holon_actors.integrations.kafka.clients import INVALID_RECORD

_TOO_LARGE = "it exceeds max.message.bytes of the topic, or max_request_size of the client"
_INVALID = "the record is invalid; a compacted topic requires a key"
_RECORD_FAULTS = {  # by Kafka's error codes
    2: _INVALID,  # Older brokers report an invalid record with this code.
    10: _TOO_LARGE,
    18: "it exceeds segment.bytes of the topic",
    32: "its timestamp is outside the limits of the topic",
    INVALID_RECORD: _INVALID,
}
# The codes of a failed authorization, by the kind of resource.
_TOPIC = 29
_GROUP = 30
_CLUSTER = 31
_TRANSACTIONAL_ID = 53


def record_fault(error: BaseException) -> str | None:
    """Return why a topic will never accept a record, or None if the error is not about a record.
    Kafka rejects whole batches, so only a record that was sent alone is known to be the cause.
    """
    if isinstance(error, OSError):
        return None
    return _RECORD_FAULTS.get(getattr(error, "errno", 0))


def missing_permission(error: BaseException | None, operation: str, *topics: str) -> str | None:
    """Return which ACL an error asks for, or None. `operation` is what was done with topics, and
    `topics` are named if the error names none.
    """
    while error is not None:
        code = 0 if isinstance(error, OSError) else getattr(error, "errno", 0)
        if code in (_TOPIC, _GROUP, _CLUSTER, _TRANSACTIONAL_ID):
            named = error.args[0] if error.args else set(topics)
            if code == _TOPIC and len(topics) == 1:
                named = topics[0]
            resources = sorted(named) if isinstance(named, set) else [named]
            names = " and ".join(map(repr, resources))
            if code == _GROUP:
                needed = f"Read on the group {names}"
            elif code == _TRANSACTIONAL_ID:
                needed = f"Write on the transactional id {names}"
            else:
                # For `_CLUSTER` too, the permission on any topic is enough.
                needed = f"{operation} on the topic {names}"
            return f"Kafka denied access: the user needs {needed}"
        error = error.__cause__
    return None


@contextmanager
def permissions_named(operation: str, kind: type[Exception], *topics: str) -> Iterator[None]:
    """Turn an error about a missing ACL into one of class `kind` that names the permission."""
    try:
        yield
    except Exception as error:
        if isinstance(error, kind):
            raise
        why = missing_permission(error, operation, *topics)
        if not why:
            raise
        raise kind(why) from error
