"""A transaction across keys, for code without `await`."""

from typing import Any, TypeAlias, TypeVar, overload

from holon_transports.codec.django_values import without_django_values

from holon_actors import stored
from holon_actors.actors import Request
from holon_actors.blocking.ref import ActorRef
from holon_actors.blocking.stored_ref import StoredRef
from holon_actors.errors import ConfigError
from holon_actors.stored.entity_ref import EntityRef
from holon_actors.typed_values.setting_checks import Duration

A = TypeVar("A")
Ref: TypeAlias = ActorRef[Any] | EntityRef
Ask: TypeAlias = tuple[Ref, Request[A]]


# fmt: off
@overload
def transact[A, B](
    a: Ask[A], b: Ask[B], /, *,
    id: str | None = None, timeout: Duration | None = None,
) -> tuple[A, B]: ...
@overload
def transact[A, B, C](
    a: Ask[A], b: Ask[B], c: Ask[C], /, *,
    id: str | None = None, timeout: Duration | None = None,
) -> tuple[A, B, C]: ...
@overload
def transact[A, B, C, D](
    a: Ask[A], b: Ask[B], c: Ask[C], d: Ask[D], /, *,
    id: str | None = None, timeout: Duration | None = None,
) -> tuple[A, B, C, D]: ...
@overload
def transact[A, B, C, D, E](
    a: Ask[A], b: Ask[B], c: Ask[C], d: Ask[D], e: Ask[E], /, *,
    id: str | None = None, timeout: Duration | None = None,
) -> tuple[A, B, C, D, E]: ...
@overload
def transact[A, B, C, D, E, F](
    a: Ask[A], b: Ask[B], c: Ask[C], d: Ask[D], e: Ask[E], f: Ask[F], /, *,
    id: str | None = None, timeout: Duration | None = None,
) -> tuple[A, B, C, D, E, F]: ...
@overload
def transact[A](*asks: Ask[A],
             id: str | None = None, timeout: Duration | None = None) -> tuple[A, ...]: ...
@overload
def transact(*asks: tuple[Ref, object],
             id: str | None = None, timeout: Duration | None = None) -> tuple[Any, ...]: ...
# fmt: on
def transact(*asks: Any, id: str | None = None, timeout: Duration | None = None) -> Any:  # noqa: A002
    """Ask several stored actors in one transaction. See `holon_actors.transact`."""
    if not asks:
        return ()
    first: Any = asks[0][0] if isinstance(asks[0], tuple) and asks[0] else None
    if isinstance(first, StoredRef):
        first._check_running()
        first._loop.check_may_block()
        return first._loop.run(stored.transact(*asks, id=id, timeout=timeout))
    if not hasattr(first, "_blocking"):
        raise ConfigError(
            "blocking.transact: expected pairs of a stored actor's blocking reference and a message"
        )
    plain = without_django_values(asks)
    return first._blocking(first._run(lambda: stored.transact(*plain, id=id, timeout=timeout)))
