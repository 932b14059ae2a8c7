"""Starts a call from another event loop, and ends such an ask if the system's loop stands still.

The timer of an ask is on the system's loop, so it cannot fire then. That happens when a fixture of
pytest-asyncio holds the system, and the test has a loop of its own.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import AskTimeout, NodeUnreachable
from holon_actors.actors.kernel.asks.deadlines import DURATION_TYPES, parse_timeout
from holon_actors.actors.kernel.lifecycle.construction import release_loop
from holon_actors.typed_values.setting_checks import Duration

if TYPE_CHECKING:
    from holon_actors.actors.kernel.ref import ActorRef


# A game or a window may run the system's loop in short steps. Its own timer gets this much longer.
_MARGIN_S = 1.0
_STANDS_STILL = (
    "the event loop of the system is not running; with pytest-asyncio, give the test the"
    " loop_scope of its fixture"
)


def start_on_system_loop(
    ref: ActorRef[Any], method: Callable[..., Any], *args: Any, **kwargs: Any
) -> asyncio.Future[Any]:
    """Start a method of a reference to another node on its system's loop, for a caller on another.

    Raises `NodeUnreachable` if that loop has closed.
    """
    release_loop()
    loop = ref.system.loop
    if loop.is_closed():
        raise NodeUnreachable(ref.address, "the local system has been shut down")
    return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(method(*args, **kwargs), loop))


async def await_from_other_loop[T](
    reply: asyncio.Future[T], ref: ActorRef[Any], message: Any, timeout: Duration | None
) -> T:
    """Await the reply to an ask of `ref`. Raises `AskTimeout` if the system's loop runs neither at
    the start of the ask nor after its timeout.
    """
    release_loop()
    system_loop = ref.system._loop
    limit_s: Any = ref.system.ask_timeout if timeout is None else timeout
    if system_loop is None or system_loop.is_running() or limit_s == math.inf:
        return await reply
    try:
        if type(limit_s) in DURATION_TYPES:
            limit_s = parse_timeout(limit_s)
        while True:
            await asyncio.wait([reply], timeout=max(limit_s, 0) + _MARGIN_S)
            if reply.done():
                return reply.result()
            if not system_loop.is_running():
                raise AskTimeout(ref.address, type(message).__name__, limit_s, 0, _STANDS_STILL)
    finally:
        reply.cancel()
