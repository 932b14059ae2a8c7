"""Conditions of a test: `eventually` waits until a condition is true, `always` checks that it stays
true.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

from holon_actors.testing._loop.loop import SimLoop
from holon_actors.testing.errors import InvariantBroken, NotInTime, SimulationNotRunning

__all__ = ["always", "eventually"]


async def eventually(
    predicate: Callable[[], Any | Awaitable[Any]], within: float = 10.0, every: float = 0.1
) -> Any:
    """Wait until `predicate()` returns a true value, and return that value.

    Args:
        predicate: A function, sync or async. An `AssertionError` that it raises counts as false.
        within: The time limit in seconds of the event loop's clock.
        every: The seconds between two calls. The first call is made immediately.

    Raises `NotInTime` at the time limit.
    """
    last: AssertionError | None = None
    try:
        async with asyncio.timeout(within) as limit:
            while True:
                try:
                    found = predicate()
                    found = await found if inspect.isawaitable(found) else found
                except AssertionError as error:
                    found, last = None, error
                else:
                    last = None
                if found:
                    return found
                await asyncio.sleep(every)
    except TimeoutError:
        if not limit.expired():
            raise
        raise NotInTime(_name(predicate), within) from last


@contextmanager
def always(predicate: Callable[[], object], text: str = "") -> Iterator[None]:
    """Check `predicate()` after every step of the simulation while the `with` block runs. If it is
    false, the run fails with `InvariantBroken`, which has `text` in its message.

    Raises `SimulationNotRunning` outside of a simulation.
    """
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        raise SimulationNotRunning from None
    if not isinstance(loop, SimLoop):
        raise SimulationNotRunning
    check = invariant(loop, predicate, text)
    loop.checks.append(check)
    try:
        yield
    finally:
        if check in loop.checks:
            loop.checks.remove(check)


def invariant(loop: SimLoop, predicate: Callable[[], object], text: str) -> Callable[[], None]:
    """Return a function for `SimLoop.checks` that raises `InvariantBroken` if the predicate is
    false.
    """
    name = text or _name(predicate)

    def check() -> None:
        if not predicate():
            raise InvariantBroken(name, loop.now_ns / 1e9)

    return check


def _name(predicate: object) -> str:
    return str(getattr(predicate, "__qualname__", type(predicate).__qualname__))
