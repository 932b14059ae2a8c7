"""What callers and entity hosts send each other.

A caller first has a host activate the entity (`Activate`), and then sends its ask to that
activation (`AskEntity`). If the reply is "moved", it looks up the owner again and makes another
*attempt*.

An *entity host* is the part of an engine that keeps entities in memory. The host that has an entity
is its *owner*, and one such period is an *activation*, which has a number. An *ask* waits for a
reply, while a *send* only stores its message for the entity.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, fields, is_dataclass, replace
from hashlib import blake2b

from holon_transports.codec.registry import REGISTRY

from holon_actors.actors import Request, message, register_message
from holon_actors.durable.codec import dump_error

# The error handler of `encode` and `decode` that lets lone surrogates through.
_ANY_TEXT = "surrogatepass"


@dataclass(slots=True)
class Reply:
    """An entity host's reply."""

    status: str  # "ok"; "error"; or "moved", after which the caller looks up the owner again
    data: bytes = b""  # the reply or the error
    # In the reply to `Activate`: the number of the activation.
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
    # Identifies the ask in all its attempts. If the ask has no `id`, the token is also the key of
    # the row that records that the ask was applied.
    token: bytes
    attempt: int  # counts from 0
    timeout_s: float | None
    id: str | None = None
    # The digest of the message, if the ask has an id.
    digest: bytes = b""
    job: str | None = None  # the id of the job that asks
    sender: tuple[str, str] | None = None  # the type and the key of the entity that asks
    # Whether stored messages may have to be handled before this ask.
    after_sends: bool = False
    # The time of the caller's last send. It is 0 if only other tasks have sent, and None if the
    # time is unknown, so that the ask waits for all stored messages.
    sent_until: float | None = None
    # The version of the entity's class in the code of the caller.
    version: int = 0
    # The number of hosts that were lost during earlier attempts.
    crashes: int = 0
    trace: list[str] | None = None  # traceparent, tracestate and baggage
    # Further digests of the message, if the ask has an id; see `UsedId`.
    wire_digest: bytes = b""
    request_digest: bytes = b""


# These two are plain dataclasses because each ask creates both, and a frozen `@message` takes
# several times as long to create.
register_message(Reply, name="holon.entities.Reply")
register_message(AskEntity, name="holon.entities.Ask")


@message(name="holon.entities.Escaped")
class Escaped(Request[Reply]):
    """A request whose key or id has a lone surrogate, which a link would reject. In the strings of
    `request`, each character stands for one byte of the original's UTF-8.
    """

    request: Activate | AskEntity

    def original(self) -> Activate | AskEntity:
        """Return the request as it was. Raises `UnicodeError`."""
        return _converted(
            self.request, lambda text: text.encode("latin-1").decode(errors=_ANY_TEXT)
        )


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
        return [(field.name, field.type) for field in fields(cls)]
    model_fields = getattr(cls, "model_fields", None)
    if model_fields is not None:
        return [(name, field.annotation) for name, field in model_fields.items()]
    return [(name, None) for name in getattr(cls, "__members__", getattr(cls, "_fields", ()))]


def sendable(request: Activate | AskEntity) -> Activate | AskEntity | Escaped:
    """Return a request in a form that can be sent to another process."""
    texts = [request.type, request.key]
    if isinstance(request, AskEntity):
        texts += request.id or "", request.job or "", *(request.sender or ())
    try:
        "".join(texts).encode()
    except UnicodeEncodeError:
        return Escaped(
            _converted(request, lambda text: text.encode(errors=_ANY_TEXT).decode("latin-1"))
        )
    return request


def _converted(
    request: Activate | AskEntity, convert: Callable[[str], str]
) -> Activate | AskEntity:
    """Return a copy of a request in which `convert` is applied to each name, key and id."""
    if isinstance(request, Activate):
        return Activate(convert(request.type), convert(request.key))
    converted = replace(request, type=convert(request.type), key=convert(request.key))
    if request.id:
        converted.id = convert(request.id)
    if request.job:
        converted.job = convert(request.job)
    if request.sender:
        sender_type, sender_key = request.sender
        converted.sender = (convert(sender_type), convert(sender_key))
    return converted
