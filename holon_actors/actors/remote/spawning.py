"""Spawning on other nodes. Only classes that are marked `@remotable` can be spawned."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeVar

from holon_actors.actors.errors import SpawnRefused
from holon_actors.actors.kernel import _spawn
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.address import Address
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.remote.endpoints import endpoint_text, named_peer
from holon_actors.actors.remote.remote_ref import RemoteRef
from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import other_spellings

if TYPE_CHECKING:
    from holon_actors.actors.remote.node import Node
    from holon_actors.actors.remote.proxies import AskerProxy
    from holon_actors.actors.system import ActorSystem

__all__ = ["SpawnOrder", "remotable", "spawn_for_peer", "spawn_on"]

A = TypeVar("A", bound=type[Actor])

_MARK = "__holon_remotable__"


def remotable(cls: A) -> A:
    """Let other nodes spawn actors of this class here, by `ActorSystem.spawn_remote`.

    Subclasses do not inherit the mark. Raises `ConfigError` if `cls` is not an actor class.
    """
    if not issubclass(cls, Actor):
        raise ConfigError(f"remotable({cls!r}): must be a subclass of Actor")
    setattr(cls, _MARK, True)
    return cls


@dataclass(frozen=True)
class SpawnOrder:
    """The arguments of a remote spawn."""

    cls: type[Actor]
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    name: str | None


async def spawn_on(node: Node, url: str, order: SpawnOrder, limit_s: float) -> ActorRef[Any]:
    """See `ActorSystem.spawn_remote`."""
    _spawn.check_class(order.cls)
    peer = RemoteRef(node, Address(named_peer(url), "/user", None, endpoint_text(url)))
    wanted = _remote_name(order.cls)
    written = [wanted, list(order.args), order.kwargs, order.name]
    spawned = await peer.ask_system(written, limit_s)
    if not isinstance(spawned, ActorRef):
        raise SpawnRefused(wanted, "the reply was not an actor reference")
    return spawned


def _remote_name(cls: type[Actor]) -> str:
    return f"{cls.__module__}.{cls.__qualname__}"


def spawn_for_peer(system: ActorSystem, order: Any, asker: AskerProxy) -> None:
    """Spawn the actor that a peer has asked for, and reply with its reference or the error."""
    try:
        asker.set_result(_ordered(system, order))
    except Exception as error:  # noqa: BLE001  # sent to the asker
        asker.set_exception(error)


def _ordered(system: ActorSystem, order: Any) -> Any:
    match order:
        case [str(wanted), list(args), dict(kwargs), None | str() as name]:
            cls = next(filter(None, map(_find, (wanted, *other_spellings(wanted)))), None)
        case _:
            raise SpawnRefused("?", "an invalid spawn request")
    if cls is None:
        raise SpawnRefused(wanted, "no class of this name is marked @remotable on that node")
    options = _spawn.options(name, None, "loop", None)
    return _spawn.spawn(system._user, cls, tuple(args), kwargs or None, options)


def _find(name: str) -> type[Actor] | None:
    # Only classes that exist already: a peer must not cause an import.
    pending: list[type[Actor]] = [Actor]
    found = None
    while pending:
        cls = pending.pop()
        if _MARK in cls.__dict__ and _remote_name(cls) == name:
            found = cls  # the latest, if a module was loaded twice
        pending.extend(reversed(cls.__subclasses__()))
    return found
