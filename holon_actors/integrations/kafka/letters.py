"""Builds and reads the headers of dead letters.

A dead letter is a copy of the original record, with further headers that say where and why it
failed. The copy has to fit the producer's size limit, so the reason and the traceback are cut as
needed.

A `Settled` is a message whose processing has ended. For a dead letter it has the reason, the
traceback (`stack`), and the places of the secrets in the content.
"""

from collections.abc import Sequence
from typing import Any

from holon_actors.integrations.consuming.letters import ALL_SECRET
from holon_actors.integrations.consuming.source import Settled
from holon_actors.util.headers import joined

# This header marks a key that Holon has made up, because the topic requires one.
KEYLESS = "holon-keyless"
SECRETS = "holon-secrets"  # see `DeadLetter.secrets`
# This header has the time of the original record in milliseconds, in a dead letter and its replay.
TIMESTAMP = "holon-timestamp"
# This header of a replay names its group. The group "eu.billing" of the topic "orders" has the same
# retry topic as the group "billing" of "orders.eu".
REPLAY_FOR = "holon-replay-for"
# The headers that Holon adds to a dead letter or to its replay.
LETTER_HEADERS = frozenset(
    f"holon-{name}"
    for name in ("error", "stack", "attempts", "topic", "partition", "offset", "group", "letter")
) | {KEYLESS, REPLAY_FOR, SECRETS, TIMESTAMP}
Headers = Sequence[tuple[str, bytes]]

_REASON_MAX = 4_000  # bytes
# Upper bounds on the bytes that Kafka's format adds to a record that is alone in its batch, and to
# each of its headers.
_RECORD_OVERHEAD = 100
_HEADER_OVERHEAD = 8


def retry_topic(topic: str, group: str) -> str:
    """Return the name of the topic through which dead letters are replayed to one group."""
    return f"{topic}.{group}.retry"


def is_for_other_group(replay: Any, group: str) -> bool:
    """Return whether a record of a retry topic names a group other than this one."""
    return dict(replay.headers).get(REPLAY_FOR) not in (None, group.encode())


def letter_value(record: Any) -> bytes | None:
    """Return the value of a dead letter. aiokafka writes no record without both key and value."""
    value: bytes | None = record.value
    return b"" if value is None and record.key is None else value


def original_key(letter: Any) -> bytes | None:
    """Return the key of the record that a dead letter was made of."""
    return None if KEYLESS in dict(letter.headers) else letter.key


def timestamp_of(record: Any, *, is_replay: bool) -> int | None:
    """Return when a record was produced, in milliseconds. A replay has the time of its original."""
    if is_replay:
        original = dict(record.headers).get(TIMESTAMP) or b""
        if original.isdigit():
            return int(original)
    timestamp_ms: int | None = record.timestamp
    return None if timestamp_ms is None or timestamp_ms < 0 else timestamp_ms


def letter_headers(record: Any, group: str, settled: Settled, size_max: int) -> Headers:
    """Return the headers of a dead letter: those of the record, and why it is one. Stack and reason
    are cut so that the dead letter has at most `size_max` bytes.
    """
    attempts = settled.message.attempts
    space = max(0, size_max - least_dead_letter_size(record, group, attempts))
    # The overheads are generous enough that `ALL_SECRET` always fits.
    secrets = settled.secrets if len(settled.secrets) <= space else ALL_SECRET
    space = max(0, space - len(secrets))
    reason = (settled.reason or "").encode("utf-8", "replace")[: min(space, _REASON_MAX)]
    stack = settled.stack.encode("utf-8", "replace")
    excess = max(0, len(reason) + len(stack) - space)
    headers = _headers(record, group, attempts, reason, stack[excess:])
    if secrets:
        return [*headers, (SECRETS, secrets.encode())]
    return headers


def least_dead_letter_size(record: Any, group: str, attempts: int) -> int:
    """Return the bytes of a record's dead letter, without reason and stack."""
    size = _RECORD_OVERHEAD + len(record.key or b"") + len(record.value or b"")
    for name, value in _headers(record, group, attempts, b"", b""):
        size += _HEADER_OVERHEAD + len(name.encode()) + len(value or b"")
    return size


def _headers(record: Any, group: str, attempts: int, reason: bytes, stack: bytes) -> Headers:
    """Return the record's own headers, followed by those that say where and why it failed."""
    failure = {
        # Decoding drops a character that was cut in two.
        "holon-error": reason.decode("utf-8", "ignore").encode(),
        "holon-stack": stack.decode("utf-8", "ignore").encode(),
        "holon-attempts": str(attempts).encode(),
        "holon-topic": record.topic.encode(),
        "holon-partition": str(record.partition).encode(),
        "holon-offset": str(record.offset).encode(),
        "holon-group": group.encode(),
    }
    is_replay = record.topic.endswith(retry_topic("", group))
    timestamp_ms = timestamp_of(record, is_replay=is_replay)
    if timestamp_ms is not None:
        failure[TIMESTAMP] = str(timestamp_ms).encode()
    original = [(name, value) for name, value in record.headers if name not in failure]
    return [*original, *failure.items()]


def texts_of(headers: Headers) -> dict[str, str]:
    """Return headers as text, with their names in lower case.

    If a name is repeated, its last value counts. `tracestate` and `baggage` are lists, so their
    values are joined.
    """
    pairs = [(name.lower(), (value or b"").decode("utf-8", "replace")) for name, value in headers]
    return dict(pairs) | joined(pair for pair in pairs if pair[0] in ("tracestate", "baggage"))
