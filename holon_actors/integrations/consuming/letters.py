"""Dead letters: messages that a consumer group has given up on, kept for people to look at.

`DeadLetters` is the interface through which `holon dlq` lists, replays and drops them. Kafka and
Redis each implement it. A dead letter has the original content, and records where in it the secrets
are, so that a listing can mask them.

To *replay* a dead letter is to deliver it to its group again, and to *drop* it is to delete it. The
place of a secret is a *path*: the list of keys and indexes that lead to it in the JSON content.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, Self

from holon_actors.errors import HolonError
from holon_actors.util.values.secret_types import MASK, masked_paths, with_masks
from holon_actors.util.wire_names import wire_named

ALL_SECRET = "[[]]"  # noqa: S105  # As a list of paths, this says that the whole content is secret.
# The input is in the fields of a Redis entry, so all of those are secret too.
SECRET_FIELDS = "fields/1"  # noqa: S105
# If the JSON text of the paths is longer than this, the whole content counts as secret.
_SECRETS_MAX = 1_000


@wire_named("holon_actors.integrations.consuming.letters.LetterNotFound")
class LetterNotFound(HolonError, LookupError):
    """This source and group have no dead letter with this id."""


@wire_named("holon_actors.integrations.consuming.letters.NotTheOldest")
class NotTheOldest(HolonError, ValueError):
    """Kafka can only delete the oldest records of a topic, and older dead letters exist."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetter:
    """A message that a consumer has given up on, with the error that it caused."""

    id: str
    time: float  # when it became a dead letter, in seconds since 1970
    source: str  # the topic or stream
    place: str  # the message's position in `source`
    group: str
    error: str
    attempts: int
    content: bytes = field(repr=False)  # the original bytes, with secrets, for a replay
    key: bytes | None = None
    headers: Mapping[str, str] = field(default_factory=dict)  # for Redis, the entry's other fields
    replayed: bool = False  # whether it was given back to its group
    stack: str = ""  # the traceback, if the flow has raised an error
    secrets: str = ""  # the paths in `content` that may hold secrets, as a JSON list

    @property
    def shown_content(self) -> str:
        """The content as text, with a mask for each secret."""
        if not self.secrets:
            return self.content.decode("utf-8", "backslashreplace")
        if self.secrets in (ALL_SECRET, SECRET_FIELDS):
            return MASK
        try:
            masked = with_masks(json.loads(self.content), json.loads(self.secrets))
        except ValueError, LookupError, TypeError, RecursionError:
            return MASK
        return json.dumps(masked, ensure_ascii=False)


def secrets_header(masked: Any) -> str:
    """Return `DeadLetter.secrets`, given the value of a message with its secrets masked.

    The paths have to be stored, because `holon dlq` does not know the flow's types.
    """
    text = json.dumps(masked_paths(masked), separators=(",", ":"))
    if text == "[]":
        return ""
    return text if len(text) <= _SECRETS_MAX else ALL_SECRET


class DeadLetters(Protocol):
    """The dead letters of one source and one group. Use it in `async with`."""

    async def read(self, limit: int | None = None) -> Sequence[DeadLetter]:
        """Return the dead letters, oldest first."""

    async def replay(self, letters: Sequence[DeadLetter]) -> None:
        """Redeliver dead letters to the group that failed on them, and to no other group."""

    async def drop(self, letters: Sequence[DeadLetter]) -> None:
        """Delete dead letters."""

    async def __aenter__(self) -> Self: ...

    async def __aexit__(self, *error: object) -> None: ...


def chosen(letters: Sequence[DeadLetter], ids: Sequence[str]) -> list[DeadLetter]:
    """Return the dead letters with these ids. Raises `LetterNotFound`."""
    by_id = {letter.id: letter for letter in letters}
    for letter_id in ids:
        if letter_id not in by_id:
            raise LetterNotFound(f"dead letter {letter_id!r} was not found for this group")
    return [by_id[letter_id] for letter_id in dict.fromkeys(ids)]
