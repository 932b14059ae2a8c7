"""Runs async branches together.

If several branches fail, the caller gets one plain exception and no exception group, as from sync
branches, so that `retry_on` and `except` work the same for both. The errors of the other branches
are added to the exception as notes.

A branch that calls `sys.exit()` fails like any other. In a task of its own the exit would otherwise
end the event loop, and with it the whole program.

A *stop* is a reason, such as a timeout, why no further part may start (see `calling.stopping`).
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
    """Wraps the coroutine of a task, so that a `sys.exit()` in it does not end the event loop.

    The exit leaves the task as an `_Exit`, which `original_of` unwraps. `branch_of` is the task
    that runs the whole composition.
    """

    __slots__ = ("_work", "branch_of")

    def __init__(self, work: Coroutine[Any, Any, Any], branch_of: Task[Any] | None = None) -> None:
        self._work = work
        self.branch_of = branch_of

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
    """Wrap an exit in an `_Exit`, unless the user has interrupted the program."""
    return error if is_from_user(error) else _Exit(error)


def original_of(error: BaseException) -> BaseException:
    """Return what the coroutine in a `HoldingExits` has raised, given the error of its task."""
    return error.error if isinstance(error, _Exit) else error


async def gather_all(branches: Sequence[Coroutine[Any, Any, Any]]) -> list[Any]:
    """Run all branches and return their results in order. The first failure cancels the other
    branches, and its error is raised unchanged.
    """
    from asyncio import CancelledError, TaskGroup, current_task  # noqa: PLC0415

    failure: BaseExceptionGroup[BaseException] | None = None
    tasks = []
    owner = current_task()
    cancellations_before = cancellations()
    try:
        # When a branch fails, the group cancels `owner`. The `Stop` then tells the code of the
        # other branches to stop.
        with Stop(lambda: cancellations(owner) > cancellations_before):
            async with TaskGroup() as group:
                tasks = [group.create_task(HoldingExits(branch, owner)) for branch in branches]
    except BaseExceptionGroup as errors:
        failure = errors
    if failure is None:
        return [task.result() for task in tasks]
    # Raised outside the except block, so that the group does not show up as its context.
    first = first_of([original_of(error) for error in failure.exceptions])
    # Any cancellation that remains has come from outside the group.
    if cancellations() > cancellations_before:
        raise chain(first, CancelledError())
    raise first


class FailureOrder:
    """Makes concurrent branches report the failure that a direct call would report.

    A branch *blocks* if it has a stage that an engine runs in a thread or a process. In a direct
    call, which uses no engine, such branches run in order, so the earliest one that fails decides.
    In an engine they run at once. So a branch that fails cancels the later ones, and holds its
    error back until the earlier ones that block have succeeded.
    """

    def __init__(self) -> None:
        # By position: the task of each branch and, if the branch blocks, a future for its end.
        self._running: dict[int, tuple[Task[Any], Future[None] | None]] = {}
        # The position of the earliest branch that has failed so far.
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
            earlier = self._fail(position)
            if earlier:
                await wait(earlier)  # If an earlier branch fails, it cancels this task.
            raise
        finally:
            del self._running[position]
            if ended is not None:
                ended.set_result(None)

    def _fail(self, position: int) -> list[Future[None]]:
        """Cancel the later branches, and return the futures of the earlier ones that block."""
        if self._failed_at is None or position < self._failed_at:
            self._failed_at = position
        earlier = []
        for other_position, (task, ended) in list(self._running.items()):
            if other_position > position:
                task.cancel()
            elif other_position < position and ended is not None:
                earlier.append(ended)
        return earlier


def gather_parts(
    blocking: frozenset[int], work: Sequence[tuple[Callable[..., Coroutine[Any, Any, Any]], Any]]
) -> Coroutine[Any, Any, list[Any]]:
    """Like `gather_all`, for calls with their inputs. `blocking` has the positions of the calls
    that have a stage in a thread or a process.
    """
    if not blocking:
        return gather_all([call(value) for call, value in work])
    order = FailureOrder()
    return gather_all(
        [order.run(position, position in blocking, *piece) for position, piece in enumerate(work)]
    )


def first_of(errors: Sequence[BaseException]) -> BaseException:
    """Return the first of several errors, with notes about the next ones."""
    first, *later_errors = errors
    for other in later_errors[:_NOTED_MAX]:
        add_note(first, f"another branch failed: {type(other).__name__}: {other}")
    if len(later_errors) > _NOTED_MAX:
        add_note(first, f"and {len(later_errors) - _NOTED_MAX} more")
    return first


async def first_success(
    branches: Sequence[Coroutine[Any, Any, Any]],
) -> Ok[Any] | list[BaseException]:
    """Run all branches; return the result of the first success, or all errors if every branch
    fails. The remaining branches are cancelled, and have ended when this returns.
    """
    from asyncio import FIRST_COMPLETED, create_task, current_task, wait  # noqa: PLC0415

    is_over = False
    # The tasks inherit this stop, so that the losers start no further part once the race is over.
    with stops.set((*stops.get(), Stop(lambda: is_over))):
        tasks = [create_task(HoldingExits(branch, current_task())) for branch in branches]
    running = set(tasks)
    try:
        while running:
            _, running = await wait(running, return_when=FIRST_COMPLETED)
            # The tasks are checked in order, so that a tie always has the same winner.
            for task in tasks:
                if not task.done():
                    continue
                failure = _failure(task)
                if failure is None:
                    return Ok(task.result())
                if isinstance(failure, EXITS):  # An exit ends the race, whatever the others return.
                    raise failure
    finally:
        is_over = True
        for task in running:
            task.cancel()
        try:
            if running:
                await wait(running)
        finally:
            # Every error is retrieved, or asyncio would log it.
            for task in tasks:
                if task.done():
                    _failure(task)
                else:
                    task.add_done_callback(_failure)
    return [error for error in map(_failure, tasks) if error is not None]


def _failure(task: Task[Any]) -> BaseException | None:
    """Return the error of a finished branch, or None if it has succeeded."""
    from asyncio import CancelledError  # noqa: PLC0415

    if task.cancelled():
        return CancelledError()
    error = task.exception()
    return None if error is None else original_of(error)
