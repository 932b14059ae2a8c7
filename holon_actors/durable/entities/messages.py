"""What callers and entity hosts send each other."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, fields, is_dataclass, replace
from hashlib import blake2b

from holon_transports.codec.registry import REGISTRY

from holon_actors.actors import Request, message, register_message
from holon_actors.durable.codec import dump_error

_ANY_TEXT = "surrogatepass"


@dataclass(slots=True)
class Reply:
    """An entity host's reply."""

    status: str  # "ok"; "error"; or "moved", after which the caller looks up the owner again
    data: bytes = b""  # the reply or the error
    activation: int = 0


MOVED = Reply("moved")


def failed(error: BaseException) -> Reply:
    """Return the reply that raises an error in the caller."""
    return Reply("error", dump_error(error))


@message(name="holon.entities.Activate")
class Activate(Request[Reply]):
    """Asks an entity host to own an entity. The reply has the number of the activation."""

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
    after_sends: bool = False  # stored messages may have to come first
    # The time of the caller's last one. 0 if they are only those of other tasks, and None for all.
    sent_until: float | None = None
    version: int = 0  # of the entity's class, in the code of the caller
    crashes: int = 0  # the hosts that were lost during earlier attempts
    trace: list[str] | None = None  # traceparent, tracestate and baggage
    wire_digest: bytes = b""  # see `UsedId`


# Each ask makes one of both, and a frozen `@message` takes several times as long to make.
register_message(Reply, name="holon.entities.Reply")
register_message(AskEntity, name="holon.entities.Ask")


@message(name="holon.entities.Escaped")
class Escaped(Request[Reply]):
    """A request whose key or id has a lone surrogate, which a link rejects. Its strings have a
    character for each of their bytes.
    """

    request: Activate | AskEntity

    def original(self) -> Activate | AskEntity:
        """Return the request as it was. Raises `UnicodeError`."""
        return _converted(self.request, lambda t: t.encode("latin-1").decode(errors=_ANY_TEXT))


def message_classes_digest() -> str:
    """Return a string that differs between processes which can decode different messages."""
    described = [
        (name, _fields_of(cls))
        for name, cls in sorted(REGISTRY.by_name().items())
        if not cls.__module__.startswith("holon_actors.")
    ]
    return blake2b(ascii(described).encode(), digest_size=8).hexdigest()


def _fields_of(cls: type) -> list[tuple[str, object]]:
    """Return the fields of a class with their types, or the members of an enum."""
    if is_dataclass(cls):
        return [(each.name, each.type) for each in fields(cls)]
    if (model_fields := getattr(cls, "model_fields", None)) is not None:
        return [(name, each.annotation) for name, each in model_fields.items()]
    return [(name, None) for name in getattr(cls, "__members__", getattr(cls, "_fields", ()))]


def sendable(request: Activate | AskEntity) -> Activate | AskEntity | Escaped:
    """Return a request in a form that can be sent to another process."""
    texts = [request.type, request.key]
    if isinstance(request, AskEntity):
        texts += request.id or "", request.job or "", *(request.sender or ())
    try:
        "".join(texts).encode()
    except UnicodeEncodeError:
        return Escaped(_converted(request, lambda t: t.encode(errors=_ANY_TEXT).decode("latin-1")))
    return request


def _converted(
    request: Activate | AskEntity, convert: Callable[[str], str]
) -> Activate | AskEntity:
    if isinstance(request, Activate):
        return Activate(convert(request.type), convert(request.key))
    return replace(
        request,
        type=convert(request.type),
        key=convert(request.key),
        id=request.id and convert(request.id),
        job=request.job and convert(request.job),
        sender=request.sender and (convert(request.sender[0]), convert(request.sender[1])),
    )
