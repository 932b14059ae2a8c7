"""Dead letters: messages that a group could not work on, kept for people to look at."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol, Self

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named

__all__ = ["DeadLetter", "DeadLetters", "LetterNotFound", "NotTheOldest", "chosen"]


@wire_named("holon_actors.integrations.consuming.letters.LetterNotFound")
class LetterNotFound(HolonError, LookupError):
    """There is no dead letter with this id, of this source and group."""


@wire_named("holon_actors.integrations.consuming.letters.NotTheOldest")
class NotTheOldest(HolonError, ValueError):
    """A topic of Kafka can only be cut off at its begin, and there are older letters."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetter:
    """A message with the reason why it is here."""

    id: str
    time: float  # when it became a dead letter, in seconds since 1970
    source: str  # the topic or stream
    place: str  # of the message there
    group: str
    error: str
    attempts: int
    content: bytes
    key: bytes | None = None
    headers: Mapping[str, str] = field(default_factory=dict)  # or the other fields of an entry
    replayed: bool = False  # it was given back to its group
    stack: str = ""  # of the error, if the flow has raised one


class DeadLetters(Protocol):
    """The letters of one source and one group. Used in `async with`."""

    async def read(self, limit: int | None = None) -> Sequence[DeadLetter]:
        """Return the letters, the oldest first."""

    async def replay(self, letters: Sequence[DeadLetter]) -> None:
        """Give letters back to the group that failed on them, and to no other."""

    async def drop(self, letters: Sequence[DeadLetter]) -> None:
        """Delete letters."""

    async def __aenter__(self) -> Self: ...

    async def __aexit__(self, *error: object) -> None: ...


def chosen(letters: Sequence[DeadLetter], ids: Sequence[str]) -> list[DeadLetter]:
    """Return the letters with these ids. Raises `LetterNotFound`."""
    known = {letter.id: letter for letter in letters}
    for each in ids:
        if each not in known:
            raise LetterNotFound(f"no dead letter {each!r} of this group is there")
    return [known[each] for each in dict.fromkeys(ids)]
