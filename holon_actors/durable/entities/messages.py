"""What callers and hosts of entities send each other."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.actors import Request, message, register_message
from holon_actors.durable.stored_errors import dump_error

__all__ = ["MOVED", "Activate", "AskEntity", "Reply", "failed"]


@dataclass(slots=True)
class Reply:
    """A host's response."""

    status: str  # "ok"; "error"; or "moved", after which the caller looks for the owner again
    data: bytes = b""  # the reply or the error
    activation: int = 0


MOVED = Reply("moved")


def failed(error: BaseException) -> Reply:
    """Return the response that raises an error in the caller."""
    return Reply("error", dump_error(error))


@message(name="holon.entities.Activate")
class Activate(Request[Reply]):
    """Asks a host to own an entity. The response has the number of the activation."""

    type: str
    key: str


@dataclass(slots=True)
class AskEntity(Request[Reply]):
    """One attempt of an ask. Any other activation than the addressed one drops it."""

    type: str
    key: str
    activation: int
    data: bytes
    token: bytes  # the same in all attempts; the key of its row if it has no `id`
    attempt: int
    timeout_s: float | None
    id: str | None = None
    digest: bytes = b""  # of the message, if it has an id
    job: str | None = None
    sender: tuple[str, str] | None = None
    after_sends: bool = False  # stored messages of the caller come first


# Each ask makes one of both, and a frozen `@message` takes several times as long to make.
register_message(Reply, name="holon.entities.Reply")
register_message(AskEntity, name="holon.entities.Ask")
