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
    """This source and group have no dead letter with this id."""


@wire_named("holon_actors.integrations.consuming.letters.NotTheOldest")
class NotTheOldest(HolonError, ValueError):
    """Kafka can only delete the oldest records of a topic, and older dead letters exist."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetter:
    """A dead-lettered message, with the reason."""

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
    """Return the letters with these ids. Raises `LetterNotFound`."""
    known = {letter.id: letter for letter in letters}
    for each in ids:
        if each not in known:
            raise LetterNotFound(f"dead letter {each!r} was not found for this group")
    return [known[each] for each in dict.fromkeys(ids)]
