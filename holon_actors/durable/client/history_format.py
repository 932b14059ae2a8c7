"""The JSON text of a job's saved history, in format 1.

A *history* is a copy of a job's rows: its own row (the *head*), its input, the *records* of its
steps, and its outcome. `holon jobs export` writes one, so that new code can be tested against it.

Each `stored` member of the JSON has one such row in Base64. So a file is exact, and stays readable
for as long as a store does. Only these members are read back. The other members describe the rows
for a person, and may change in any version.
"""

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import sha256
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.persistence.codec import error_text, values
from holon_actors.persistence.rows import Head, JobInput, JobRecord, Outcome, keys

_FORMAT_NAME = "holon.history"
_FORMAT = 1
# A value with more bytes than this is not decoded for the reader.
_DECODED_MAX = 100_000
# The description of a value is cut off after this many characters.
_SHOWN_MAX = 2_000
_NOTE = "The members named 'stored' have all of the job's values. Editing others has no effect."
_SECRET = "<not shown, as the flow takes secrets, but they are in 'stored'>"  # noqa: S105
_AGAIN = "export the job again"


@dataclass(frozen=True, slots=True)
class History:
    """The rows of a job at one moment, by their keys."""

    head: Head
    rows: dict[bytes, bytes]
    takes_secrets: bool = False


# --- writing ---


def history_text(history: History) -> Iterator[str]:
    """Yield the text of a file in pieces."""
    encoder = json.JSONEncoder(ensure_ascii=False, indent=2)
    for piece in encoder.iterencode(_document(history)):
        yield piece if piece.isascii() else "".join(map(_escaped, piece))
    yield "\n"


def _escaped(character: str) -> str:
    """Escape what an editor would not show or could not save, such as half a surrogate pair."""
    return character if character.isprintable() else json.dumps(character)[1:-1]


def _document(history: History) -> dict[str, Any]:
    head = history.head
    rows = history.rows
    prefix = keys.records(head.id)
    outcome = rows.get(keys.outcome(head.id))
    return {
        "format": f"{_FORMAT_NAME}/{_FORMAT}",
        "note": _NOTE,
        "job": _job(head, rows[keys.head(head.id)]),
        "input": _input(rows[keys.job_input(head.id)], takes_secrets=history.takes_secrets),
        "steps": [_step(history, rows[key]) for key in sorted(rows) if key.startswith(prefix)],
        "outcome": None if outcome is None else _outcome(outcome),
        "checksum": _checksum(rows),
    }


def _job(head: Head, row: bytes) -> dict[str, Any]:
    submitted_at = datetime.fromtimestamp(head.created_at, UTC).isoformat(timespec="seconds")
    described = {
        "id": head.id,
        "flow": head.flow,
        "version": head.version,
        "status": head.status,
        "error": _shortened(head.error),
        "submitted_at": submitted_at,
        "parent": head.parent_job.id if head.parent_job else None,
        "key": head.key,
        "tags": head.tags,
        "caller": head.caller,
    }
    return {name: value for name, value in described.items() if value} | _stored(row)


def _input(row: bytes, *, takes_secrets: bool) -> dict[str, Any]:
    job_input = JobInput.of(row)
    is_masked = takes_secrets and not values.is_validated(job_input.value)
    value = _SECRET if is_masked else _shown(job_input.value)
    described = {"value": value}
    if job_input.context is not None:
        described["context"] = _shown(job_input.context)
    return described | _stored(row)


def _step(history: History, row: bytes) -> dict[str, Any]:
    record = JobRecord.of(row)
    large = history.rows.get(_result_key(history.head, record))
    step: dict[str, Any] = {"kind": record.kind, "name": record.name, "status": record.status}
    attempts = record.attempts + record.dropped_attempts
    if attempts > 1:
        step["attempts"] = attempts
    if record.child is not None:
        step["child"] = record.child
    data = large or record.inline
    if record.error:
        step["error"] = _shortened(record.error)
    elif data:
        member = "seconds" if record.kind == "sleep" else "result"
        step[member] = _shown(data)
    step |= _stored(row)
    if large is not None:
        step["large_result"] = _stored(large)
    return step


def _outcome(row: bytes) -> dict[str, Any]:
    outcome = Outcome.of(row)
    if outcome.is_error:
        return {"error": _shortened(error_text(outcome.data))} | _stored(row)
    return {"result": _shown(outcome.data)} | _stored(row)


def _shown(data: bytes) -> Any:
    """Return a value as JSON data, or as a string if it is long or has NaN."""
    if len(data) <= _DECODED_MAX:
        try:
            value = values.load_for_operator(data)
            text = json.dumps(value, ensure_ascii=False)
        except ValueError:  # a `CodecError`, or an integer with thousands of digits
            pass
        else:
            is_json = "NaN" not in text and "Infinity" not in text
            return value if is_json and len(text) <= _SHOWN_MAX else _shortened(text)
    return f"<{len(data):,} bytes>"


def _shortened(text: str) -> str:
    return text if len(text) <= _SHOWN_MAX else f"{text[:_SHOWN_MAX]}... <{len(text):,} characters>"


def _stored(row: bytes) -> dict[str, str]:
    return {"stored": b64encode(row).decode()}


def _result_key(head: Head, record: JobRecord) -> bytes:
    return keys.results(head.id) + keys.number(record.seq)


def _checksum(rows: dict[bytes, bytes]) -> str:
    hasher = sha256()
    for key in sorted(rows):
        hasher.update(sha256(rows[key]).digest())
    return f"sha256:{hasher.hexdigest()}"


# --- reading ---


def parse_history(content: bytes) -> History:
    """Return the history in the bytes of a file. Raises `ConfigError` with the reason."""
    # All that is read is ASCII, so it does not matter in which code page the rest was saved.
    text = content.decode(json.detect_encoding(content), "replace")
    if not text.strip():
        raise ConfigError("it is empty")
    try:
        # Integers stay strings, because `int` rejects those with thousands of digits.
        document = json.loads(text, parse_int=str)
    except (json.JSONDecodeError, RecursionError) as error:
        if _FORMAT_NAME in text:
            raise ConfigError(f"it is truncated or damaged ({error}): {_AGAIN}") from None
        raise ConfigError(f"it is not valid JSON ({error})") from None
    format_name = document.get("format") if isinstance(document, dict) else None
    _check_format(format_name)
    try:
        history = _history_in(document)
    except ConfigError:
        # The error's text is about a row of a store, and would mislead here.
        raise ConfigError(f"it is damaged, or needs a newer Holon: upgrade, or {_AGAIN}") from None
    except KeyError, TypeError, ValueError, AttributeError, OverflowError:
        raise ConfigError(f"a member is missing or damaged: {_AGAIN}") from None
    if document.get("checksum") != _checksum(history.rows):
        raise ConfigError(f"its checksum is wrong, so it is edited or damaged: {_AGAIN}")
    return history


def _check_format(name: object) -> None:
    match = re.fullmatch(rf"{re.escape(_FORMAT_NAME)}/([1-9][0-9]{{0,8}})", str(name))
    if match is None:
        raise ConfigError("it was not written by `export` or `holon jobs export`")
    number = int(match.group(1))
    if number > _FORMAT:
        raise ConfigError(
            f"it has format {number}, and this version of Holon reads format {_FORMAT}:"
            " upgrade Holon"
        )


def _history_in(document: dict[str, Any]) -> History:
    head_row = _row_in(document["job"])
    head = Head.of(head_row)
    rows = {keys.head(head.id): head_row, keys.job_input(head.id): _row_in(document["input"])}
    for step in document.get("steps") or ():
        row = _row_in(step)
        record = JobRecord.of(row)
        rows[keys.records(head.id) + keys.number(record.seq)] = row
        if step.get("large_result") is not None:
            rows[_result_key(head, record)] = _row_in(step["large_result"])
    if document.get("outcome") is not None:
        rows[keys.outcome(head.id)] = _row_in(document["outcome"])
    return History(head, rows)


def _row_in(member: dict[str, Any]) -> bytes:
    return b64decode(member["stored"], validate=True)
