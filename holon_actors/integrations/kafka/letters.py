"""Headers of records, and what dead letters record in theirs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from holon_actors.integrations.consuming.letters import ALL_SECRET
from holon_actors.integrations.consuming.source import Settled
from holon_actors.util.headers import joined

KEYLESS = "holon-keyless"  # the record had no key, and its dead letter needed one
SECRETS = "holon-secrets"  # see `DeadLetter.secrets`
# What dead letters have in addition to the headers of their record.
LETTER_HEADERS = frozenset(
    f"holon-{name}"
    for name in ("error", "stack", "attempts", "topic", "partition", "offset", "group", "letter")
) | {KEYLESS, SECRETS}
Headers = Sequence[tuple[str, bytes]]

# Bytes. The overheads are upper bounds of Kafka's format, for a record alone in its batch.
_REASON_MAX = 4_000
_RECORD_OVERHEAD = 100
_HEADER_OVERHEAD = 8


def retry_topic(topic: str, group: str) -> str:
    """Return the topic with dead letters that are given back to a group, and to no other."""
    return f"{topic}.{group}.retry"


def letter_value(record: Any) -> bytes | None:
    """Return the value of a dead letter. aiokafka writes no record without both key and value."""
    value: bytes | None = record.value
    return b"" if value is None and record.key is None else value


def original_key(letter: Any) -> bytes | None:
    """Return the key of the record that a dead letter was made of."""
    return None if KEYLESS in dict(letter.headers) else letter.key


def letter_headers(record: Any, group: str, settled: Settled, size_max: int) -> Headers:
    """Return the headers of a dead letter: those of the record, and why it is one. Stack and reason
    are cut so that the dead letter has at most `size_max` bytes.
    """
    attempts = settled.message.attempts
    space = max(0, size_max - least_dead_letter_size(record, group, attempts))
    # The overheads leave space for the shortest form of this header.
    secrets = settled.secrets if len(settled.secrets) <= space else ALL_SECRET
    space = max(0, space - len(secrets))
    reason = (settled.reason or "").encode("utf-8", "replace")[: min(space, _REASON_MAX)]
    stack = settled.stack.encode("utf-8", "replace")
    too_many = max(0, len(reason) + len(stack) - space)
    headers = _headers(record, group, attempts, reason, stack[too_many:])
    return [*headers, (SECRETS, secrets.encode())] if secrets else headers


def least_dead_letter_size(record: Any, group: str, attempts: int) -> int:
    """Return the bytes of a record's dead letter, without reason and stack."""
    size = _RECORD_OVERHEAD + len(record.key or b"") + len(record.value or b"")
    for name, value in _headers(record, group, attempts, b"", b""):
        size += _HEADER_OVERHEAD + len(name.encode()) + len(value or b"")
    return size


def _headers(record: Any, group: str, attempts: int, reason: bytes, stack: bytes) -> Headers:
    own = {
        "holon-error": reason.decode("utf-8", "ignore").encode(),  # no character is cut in two
        "holon-stack": stack.decode("utf-8", "ignore").encode(),
        "holon-attempts": str(attempts).encode(),
        "holon-topic": record.topic.encode(),
        "holon-partition": str(record.partition).encode(),
        "holon-offset": str(record.offset).encode(),
        "holon-group": group.encode(),
    }
    return [*((name, value) for name, value in record.headers if name not in own), *own.items()]


def texts_of(headers: Headers) -> dict[str, str]:
    """Return headers as text, with their names in lower case. Of several with one name the last
    counts, except that the lists of a trace are joined.
    """
    pairs = [(name.lower(), (value or b"").decode("utf-8", "replace")) for name, value in headers]
    return dict(pairs) | joined(pair for pair in pairs if pair[0] in ("tracestate", "baggage"))
