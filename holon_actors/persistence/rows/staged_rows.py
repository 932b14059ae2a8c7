"""The rows of *staged calls*: calls that an application has made with `connection=`, in format 1.

Such a call only inserts a row within the application's own transaction, so it takes effect only if
that commits. An engine applies it afterwards. The rows are:

    i TIME BATCH NUMBER       a staged call: a submit, an event or a message to an entity
    v b TIME BATCH NUMBER     its content if that is large; the row above is then empty
    v t                       exists once a store has got such a call
    v t NUMBER                recognizes a repeated write of calls that were stored after a commit

No other writer has such a key, so an open transaction blocks no other. After the commit, one write
applies a call and deletes its rows.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import keys
from holon_actors.persistence.rows.layouts import Layout, pack, unpack

IfQueued = Literal["append", "skip", "replace"]

CALLS = b"i"
IN_USE = b"vt"

_CONTENTS = b"vb"
# A call of more bytes has its content in a second row, so that a page of calls is small.
_INLINE_MAX = 16 << 10


@dataclass(slots=True)
class StagedSubmit(Layout):
    """A job whose times are not set yet. `head` and `given` are its packed `Head` and
    `JobInput`.
    """

    head: bytes
    given: bytes
    timeout_s: float | None
    delay_s: float
    start_at: float | None
    if_queued: IfQueued


@dataclass(slots=True)
class StagedEvent(Layout):
    """An event for a job."""

    job_id: str
    name: str
    data: bytes
    key: str | None
    retention_s: float


@dataclass(slots=True)
class StagedSend(Layout):
    """A message for an entity."""

    type: str
    key: str
    message: bytes  # a `Stored` row
    id: str | None
    digest: bytes
    retention_s: float
    wire_digest: bytes = b""  # see `UsedId`
    request_digest: bytes = b""


StagedCall = StagedSubmit | StagedEvent | StagedSend

_KINDS: dict[str, type[StagedCall]] = {
    "submit": StagedSubmit,
    "event": StagedEvent,
    "send": StagedSend,
}
_NAMES = {kind: name for name, kind in _KINDS.items()}


def rows_of(calls: Sequence[StagedCall], batch: bytes) -> list[list[tuple[bytes, bytes, bytes]]]:
    """Return the rows of each call. The time in their keys is not known yet, so a row is the part
    of its key before the time, the part after it, and its value.
    """
    groups = []
    for index, call in enumerate(calls):
        suffix = batch + keys.number(index)
        value = pack(_NAMES[type(call)], call.packed())
        if len(value) <= _INLINE_MAX:
            groups.append([(CALLS, suffix, value)])
        else:
            groups.append([(CALLS, suffix, b""), (_CONTENTS, suffix, value)])
    return groups


def content_key(key: bytes) -> bytes:
    """Return the key of the content of a large call."""
    return _CONTENTS + key[len(CALLS) :]


def call_of(value: bytes) -> StagedCall:
    """Return the call in a row. Raises `ConfigError`."""
    match unpack(value):
        case [str(name), bytes(content), *_] if name in _KINDS:
            return _KINDS[name].of(content)
    raise ConfigError("it is damaged, or needs a newer version of Holon")
