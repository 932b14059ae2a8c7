"""The fields of dead letters: those of the entry, and some that say why it is a letter.

A field of the entry with the name of one of those gets a prefix, so that nothing is lost. A letter
that is given back keeps the prefixes, as it has the field `letter`. Its consumer removes them.
"""

from __future__ import annotations

import re

from holon_actors.integrations.consuming.message import Settled
from holon_actors.integrations.redis.stream import Fields

__all__ = ["LETTER_FIELDS", "letter_fields", "original_fields"]

LETTER_FIELDS = frozenset(
    {
        b"error",
        b"deliveries",
        b"source",
        b"group",
        b"entry",
        b"letter",
        b"holon-stack",
        b"holon-secrets",
    }
)
_PREFIX = b"holon-original-"
_TAKEN = re.compile(b"(?:%b)*(?:%b)" % (_PREFIX, b"|".join(LETTER_FIELDS)))


def letter_fields(settled: Settled, stream: str, group: str) -> Fields:
    """Return the dead letter of an entry."""
    entry = settled.message.origin
    kept = {
        _PREFIX + name if _TAKEN.fullmatch(name) else name: value
        for name, value in entry.fields.items()
    }
    reason = settled.reason or ""
    if b"data" not in entry.fields:  # that suits a flow without required parameters
        reason = f"the field 'data' is missing, so the flow had no input: {reason}"
    own = {
        b"error": reason.encode("utf-8", "replace"),
        b"deliveries": str(settled.message.attempts).encode(),
        b"source": stream.encode(),
        b"group": group.encode(),
        b"entry": entry.id,
    }
    if settled.stack:
        own[b"holon-stack"] = settled.stack.encode("utf-8", "replace")
    if settled.secrets:
        own[b"holon-secrets"] = settled.secrets.encode()
    return kept | own


def original_fields(letter: Fields) -> Fields:
    """Return the fields that the entry of a letter had."""
    return {
        name.removeprefix(_PREFIX) if _TAKEN.fullmatch(name) else name: value
        for name, value in letter.items()
        if name not in LETTER_FIELDS
    }
