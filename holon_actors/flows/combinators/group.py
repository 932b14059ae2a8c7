"""Runs async branches together.

If several branches fail, the caller gets one plain exception and no exception group, as from sync
branches, so that `retry_on` and `except` work the same for both. The errors of the other branches
are added to the exception as notes.

A branch that calls `sys.exit()` fails like any other. In a task of its own the exit would otherwise
end the event loop, and with it the whole program.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator, Sequence
from typing import TYPE_CHECKING, Any

from holon_actors.flows.calling.stopping import Stop, cancellations, chain, stops
from holon_actors.flows.errors import add_note
from holon_actors.flows.results import Ok
from holon_actors.util.interrupts import EXITS, is_from_user

if TYPE_CHECKING:
    from asyncio import Future, Task


_NOTED_MAX = 5


class _Exit(Exception):
    """Carries the exit of a branch out of its task."""

    def __init__(self, error: BaseException) -> None:
        super().__init__()
        self.error = error


class HoldingExits(Coroutine[Any, Any, Any]):
    """A coroutine for a task of its own. It wraps an exit, which `original_of` returns again."""

    __slots__ = ("_work", "branch_of")

    def __init__(self, work: Coroutine[Any, Any, Any], branch_of: Task[Any] | None = None) -> None:
        self._work, self.branch_of = work, branch_of

    def send(self, value: Any) -> Any:
        try:
            return self._work.send(value)
        except EXITS as error:
            raise _held(error) from None

    def throw(self, *error: Any) -> Any:
        try:
            return self._work.throw(*error)
        except EXITS as exited:
            raise _held(exited) from None

    def close(self) -> None:
        self._work.close()

    def __await__(self) -> Generator[Any, Any, Any]:
        return self._work.__await__()


def _held(error: BaseException) -> BaseException:
    return error if is_from_user(error) else _Exit(error)


def original_of(error: BaseException) -> BaseException:
    """Return what the coroutine in a `HoldingExits` has raised, given the error of its task."""
    return error.error if isinstance(error, _Exit) else error


async def gather_all(branches: Sequence[Coroutine[Any, Any, Any]]) -> list[Any]:
    """Run all branches and return their results in order. The first failure cancels the other
    branches, and its error is raised unchanged.
    """
    from asyncio import CancelledError, TaskGroup, current_task  # noqa: PLC0415

    from holon_actors.util.loops.asyncio_private import uncancel_owner  # noqa: PLC0415

    failure: BaseExceptionGroup[BaseException] | None = None
    tasks = []
    owner, before = current_task(), cancellations()
    try:
        with Stop(lambda: cancellations(owner) > before):  # as it is when a branch fails
            async with TaskGroup() as group:
                tasks = [group.create_task(HoldingExits(branch, owner)) for branch in branches]
    except BaseExceptionGroup as errors:
        failure = errors
    if failure is None:
        return [task.result() for task in tasks]
    # Raised outside the except block, so that the group does not show up as its context.
    first = first_of([original_of(error) for error in failure.exceptions])
    if cancellations() > before:
        uncancel_owner(group)
    raise chain(first, CancelledError()) if cancellations() > before else first


class FailureOrder:
    """Makes the first failure by position count among the branches of one call, as it does in a
    direct call, where stages that block run in turn. A branch that fails cancels the later ones,
    and holds its error back until the earlier ones that block have succeeded.
    """

    def __init__(self) -> None:
        self._running: dict[int, tuple[Task[Any], Future[None] | None]] = {}
        self._failed_at: int | None = None

    async def run(
        self, position: int, blocks: bool, call: Callable[..., Coroutine[Any, Any, Any]], *args: Any
    ) -> Any:
        """Run a branch in the current task, which `gather_all` has started."""
        from asyncio import CancelledError, current_task, wait  # noqa: PLC0415

        if self._failed_at is not None and position > self._failed_at:
            raise CancelledError
        task = current_task()
        assert task is not None
        ended = task.get_loop().create_future() if blocks else None
        self._running[position] = task, ended
        try:
            return await call(*args)
        except Exception:
            if earlier := self._fail(position):
                await wait(earlier)  # if one of them fails, it cancels this task
            raise
        finally:
            del self._running[position]
            if ended is not None:
                ended.set_result(None)

    def _fail(self, position: int) -> list[Future[None]]:
        self._failed_at = position if self._failed_at is None else min(position, self._failed_at)
        for later in [each for each in self._running if each > position]:
            self._running[later][0].cancel()
        return [end for at, (_, end) in self._running.items() if at < position and end is not None]


def gather_parts(
    blocking: frozenset[int], work: Sequence[tuple[Callable[..., Coroutine[Any, Any, Any]], Any]]
) -> Coroutine[Any, Any, list[Any]]:
    """Like `gather_all`, for calls with their inputs. Those at the positions `blocking` have a
    stage in a thread or a process.
    """
    if not blocking:
        return gather_all([call(value) for call, value in work])
    order = FailureOrder()
    return gather_all([order.run(at, at in blocking, *piece) for at, piece in enumerate(work)])


def first_of(errors: Sequence[BaseException]) -> BaseException:
    """Return the first of several errors, with notes about the next ones."""
    first, *others = errors
    for other in others[:_NOTED_MAX]:
        add_note(first, f"another branch failed: {type(other).__name__}: {other}")
    if len(others) > _NOTED_MAX:
        add_note(first, f"and {len(others) - _NOTED_MAX} more")
    return first


async def first_success(
    branches: Sequence[Coroutine[Any, Any, Any]],
) -> Ok[Any] | list[BaseException]:
    """Run all branches; return the result of the first success, or all errors if every branch
    fails. The remaining branches are cancelled, and have ended when this returns.
    """
    from asyncio import FIRST_COMPLETED, create_task, current_task, wait  # noqa: PLC0415

    is_over = False
    token = stops.set((*stops.get(), Stop(lambda: is_over)))
    tasks = [create_task(HoldingExits(branch, current_task())) for branch in branches]
    stops.reset(token)
    running = set(tasks)
    try:
        while running:
            _, running = await wait(running, return_when=FIRST_COMPLETED)
            for task in tasks:  # in order, so that a tie always has the same winner
                if not task.done():
                    continue
                failure = _failure(task)
                if failure is None:
                    return Ok(task.result())
                if isinstance(failure, EXITS):  # no failure that another branch could make up for
                    raise failure
    finally:
        is_over = True
        for task in running:
            task.cancel()
        try:
            if running:
                await wait(running)
        finally:
            for task in tasks:  # marks the errors as retrieved; asyncio would log them
                _failure(task) if task.done() else task.add_done_callback(_failure)
    return [error for task in tasks if (error := _failure(task)) is not None]


def _failure(task: Task[Any]) -> BaseException | None:
    from asyncio import CancelledError  # noqa: PLC0415

    if task.cancelled():
        return CancelledError()
    error = task.exception()
    return None if error is None else original_of(error)
