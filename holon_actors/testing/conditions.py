"""Conditions of a test: `eventually` waits until one is true, and `always` checks that it stays so.

A *check* is any function of the user's that judges a test, such as a predicate or an invariant. It
may be sync or async, and may return False or use `assert`. `call_check` calls all of them alike.
"""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.testing._loop.loop import SimLoop
from holon_actors.testing.errors import InvariantBroken, NotInTime, SimulationNotRunning
from holon_actors.testing.linearizability import Verdict


async def call_check(check: Callable[..., Any], *arguments: Any) -> Any:
    """Call a check of a user, sync or async, and return its result."""
    result = check(*arguments)
    if inspect.isawaitable(result):
        result = await result
    while inspect.iscoroutine(result):
        result = await result
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise ConfigError(f"the check {_name(check)} returns a generator, which would never run")
    return result


def without_waiting(call: Coroutine[Any, Any, Any], problem: str) -> Any:
    """Return the result of a coroutine. If it waits, raise `ConfigError` with `problem`."""
    try:
        call.send(None)
    except StopIteration as end:
        return end.value
    call.close()
    raise ConfigError(problem)


def assert_not_false(name: str, result: Any) -> None:
    """Fail if a check has returned False. It may use `assert` instead, so other results pass."""
    if isinstance(result, Verdict) and not result:
        raise AssertionError(result.explanation)
    if str(getattr(result, "dtype", "")) in ("bool", "boolean"):  # an array of NumPy or pandas
        result = bool(result.all())
    if result is False:
        raise AssertionError(f"{name} has returned False")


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
    last_failure: AssertionError | None = None
    try:
        async with asyncio.timeout(within) as limit:
            while True:
                try:
                    result = await call_check(predicate)
                except AssertionError as error:
                    last_failure = error
                else:
                    last_failure = None
                    if result:
                        return result
                await asyncio.sleep(every)
    except TimeoutError:
        if not limit.expired():
            raise
        raise NotInTime(_name(predicate), within) from last_failure


@contextmanager
def always(predicate: Callable[[], object], text: str = "") -> Iterator[None]:
    """Check `predicate()` after every step of the simulation while the `with` block runs, and at
    its end. If it is false, the run fails with `InvariantBroken`, which has `text` in its message.
    An async predicate that waits fails the run with `ConfigError`.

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
        if check in loop.checks:  # the end of the run has removed all checks
            try:
                check()
            except Exception as error:  # noqa: BLE001  # no handler of the program may catch it
                loop.abort(error)
    finally:
        if check in loop.checks:
            loop.checks.remove(check)


def invariant(loop: SimLoop, predicate: Callable[[], object], text: str) -> Callable[[], None]:
    """Return a function for `SimLoop.checks` that raises `InvariantBroken` if the predicate is
    false.
    """
    name = text or _name(predicate)

    problem = (
        f"the predicate of always ({name}) waits, but is checked between two steps: let it read"
        " the state directly, or assert in a loop of a task"
    )

    def check() -> None:
        if not without_waiting(call_check(predicate), problem):
            raise InvariantBroken(name, loop.now_ns / 1e9)

    return check


def _name(predicate: object) -> str:
    return str(getattr(predicate, "__qualname__", type(predicate).__qualname__))
