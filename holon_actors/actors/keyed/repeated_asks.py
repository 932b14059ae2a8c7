"""The caller's side of an ask with an id, which is repeated while its outcome is unknown."""

from __future__ import annotations

import asyncio
import itertools
import math
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorStopped, AskTimeout, NodeUnreachable
from holon_actors.actors.kernel.asks.deadlines import DURATION_TYPES, ExtensibleLimit, parse_timeout
from holon_actors.actors.kernel.asks.loop_asks import await_from_other_loop, start_on_system_loop
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.keyed.addresses import is_valid_key
from holon_actors.actors.keyed.stored_messages import RAISED_BY_HANDLER, RAISED_BY_HOST, AskWithId
from holon_actors.errors import ConfigError
from holon_actors.typed_values.setting_checks import Duration

if TYPE_CHECKING:
    from holon_actors.actors.keyed.router import KeyRef

# A handler may be what kills its host. It must not go on to kill all the others.
LOST_HOSTS_MAX = 1
_FIRST_BACKOFF_S = 0.02
_BACKOFF_MAX_S = 1.0

_ranks = itertools.count()


async def ask_with_id(
    ref: KeyRef,
    message: Any,
    timeout: Duration | None,
    sender: ActorRef[Any] | None,
    ask_id: str,
    job: str | None = None,
    seed: str = "",
) -> Any:
    """See `StoredRef.ask`, and `AskWithId` for `job` and `seed`."""
    request = AskWithId(ask_id if is_valid_key(ask_id) else _check_id(ask_id), message, job, seed)
    loop = asyncio.get_running_loop()
    if loop is not ref.system._loop:
        crossing = start_on_system_loop(
            ref, ask_with_id, ref, message, timeout, sender, ask_id, job, seed
        )
        return await await_from_other_loop(crossing, ref, message, timeout)
    router = ref._router
    began_at = loop.time()
    rank = next(_ranks)
    repeats: _Repeats | None = None
    while True:
        router.open_id_asks += 1
        try:
            if repeats is None:
                return await ref.ask(request, timeout, sender=sender)
            return await _repeat(ref, request, repeats.find_timeout(loop.time()), sender, rank)
        except AskTimeout as error:
            if error.message_type != AskWithId.__name__:
                raise  # The handler has raised it, for an ask of its own.
            waited_s = error.timeout_s if repeats is None else round(loop.time() - began_at, 2)
            details = (type(message).__name__, waited_s, error.depth, error.doing)
            raise AskTimeout(ref.address, *details, is_remote=ref._has_remote_mailbox()) from None
        except (NodeUnreachable, ActorStopped) as error:
            if vars(error).pop(RAISED_BY_HANDLER, False) or router.is_closed:
                raise
            repeats = repeats or _Repeats(ref, timeout, began_at)
            backoff_s = repeats.plan_next(error, loop.time())
            if backoff_s is None:
                raise
        finally:
            router.open_id_asks -= 1
        # Without a route the ask waits for one. A backoff would let later messages overtake it.
        if router.routes[ref._shard] is not None:
            await asyncio.sleep(backoff_s)


async def _repeat(
    ref: KeyRef, request: AskWithId, timeout: float | None, sender: ActorRef[Any] | None, rank: int
) -> Any:
    router = ref._router
    if router.routes[ref._shard] is not None:
        return await ref.ask(request, timeout, sender=sender)
    if router.copy_message is not None:
        request = router.copy_message(request)
    limit = ref._get_default_limit() if timeout is None else timeout
    return await ref._ask_later(request, limit, sender, rank)


def _check_id(ask_id: object) -> str:
    plain_id = str.__str__(ask_id) if isinstance(ask_id, str) else ""
    if not is_valid_key(plain_id):
        raise ConfigError(f"ask(id={ask_id!r:.80}): must be a string of 1 to 512 characters")
    return plain_id


class _Repeats:
    """Decides whether and when an ask is repeated. All attempts share its timeout."""

    def __init__(self, ref: KeyRef, timeout: Duration | None, began_at: float) -> None:
        limit: Any = ref._get_default_limit() if timeout is None else timeout
        self._default_s = math.inf  # An attempt keeps the default timeout while that fits.
        if type(limit) is ExtensibleLimit:
            self._default_s = limit.seconds
            limit = limit.longest_s
        elif type(limit) in DURATION_TYPES:
            limit = parse_timeout(limit)
        self._deadline: float = began_at + limit
        self._lost_host_count = 0
        self._backoff_s = _FIRST_BACKOFF_S

    def plan_next(self, error: Exception, now: float) -> float | None:
        """Return the seconds until the next attempt, or None if the caller gets the error."""
        has_host_replied = vars(error).pop(RAISED_BY_HOST, False)
        self._lost_host_count += isinstance(error, NodeUnreachable) and not has_host_replied
        backoff_s = self._backoff_s
        self._backoff_s = min(2 * backoff_s, _BACKOFF_MAX_S)
        is_late = self._deadline - now <= 2 * backoff_s
        return None if is_late or self._lost_host_count > LOST_HOSTS_MAX else backoff_s

    def find_timeout(self, now: float) -> float | None:
        """Return the timeout of an attempt that begins now."""
        left_s = max(self._deadline - now, _FIRST_BACKOFF_S)
        return None if left_s > self._default_s else round(left_s, 2)
