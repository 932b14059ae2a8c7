"""Runs that several callers share, and state that belongs to an event loop.

If one of the waiting callers is cancelled, the others go on waiting. When the last is cancelled,
the run is cancelled too.

`memoize`, `debounce` and `batch` use these runs: each is one task whose result goes to all its
callers. An *execution* is one call of a flow on an engine, and its `host` is the engine's object
that runs it. A *slot* is one of the places by which an engine limits how many calls run at once. A
*stop* is a reason, such as a timeout, why no further part may start (see `calling.stopping`).
"""

import asyncio
import threading
from collections.abc import Callable, Coroutine, Sequence
from contextvars import Context as VariableContext
from contextvars import ContextVar
from dataclasses import replace
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from holon_actors.errors import builtin_base
from holon_actors.flows.calling.engine_hooks import PLAIN_CALLS, running_function
from holon_actors.flows.calling.stopping import Check, DirectCall, stops
from holon_actors.flows.combinators.group import HoldingExits, original_of
from holon_actors.flows.context import Context, context_variable
from holon_actors.flows.errors import failure_path, set_failure_path
from holon_actors.flows.injection.resource_set import current_resources
from holon_actors.flows.job_output import current_sink
from holon_actors.flows.running import (
    current_caller,
    current_execution,
    current_origin,
    current_step,
    earlier_attempts,
    get_caller,
    get_origin,
    shared_step,
)
from holon_actors.flows.runs import current_run
from holon_actors.trace_context import current_trace
from holon_actors.util.loops.asyncio_private import retrieve_exception

_UNSET: Any = object()


class SharedError:
    """The error of a shared run, as it was when the run ended.

    Each caller adds its own path and notes to the error that it gets, so each gets a copy.
    """

    __slots__ = ("_path", "_template")

    def __init__(self, error: BaseException) -> None:
        self._template = _copy_of(error)
        self._path = failure_path(error)

    def copy(self) -> BaseException:
        """Return the error for one more caller."""
        error = _copy_of(self._template)
        if error is self._template:
            set_failure_path(error, self._path)
        return error


def _copy_of(error: BaseException) -> BaseException:
    """Return a shallow copy, made without calling the user's constructor. If the class allows no
    copy, as one of an extension module may, return the error itself.
    """
    cls = type(error)
    base: Any = builtin_base(cls)
    try:
        # `__reduce__` of the built-in base class includes fields such as the `errno` of an
        # `OSError`.
        _, args, *state = base.__reduce__(error)
        duplicate: BaseException = base.__new__(cls, *args)
        base.__init__(duplicate, *args)
        fields = object.__getstate__(error)
        slots = fields[1] if isinstance(fields, tuple) else {}
        attributes = state[0] if state else {}
        for name, value in {"args": error.args, **attributes, **slots}.items():
            if name in error.__dict__:
                duplicate.__dict__[name] = list(value) if name == "__notes__" else value
            else:
                object.__setattr__(duplicate, name, value)
    except TypeError, AttributeError:
        return error
    for name in ("__cause__", "__context__", "__suppress_context__", "__traceback__"):
        object.__setattr__(duplicate, name, getattr(error, name))
    return duplicate


class SharedRun:
    """A task, for any number of waiting callers."""

    __slots__ = ("_abandoned", "_error", "_task", "_waiting")

    def __init__(self, task: asyncio.Task[Any], abandoned: Callable[[], None]) -> None:
        self._task = task
        # If no caller is left to take the error, asyncio must not log it.
        self._task.add_done_callback(retrieve_exception)
        # It is called when the last caller leaves before the run has ended.
        self._abandoned = abandoned
        self._waiting = 0
        # The first caller raises the original error. It stores this, from which the others get
        # copies.
        self._error: SharedError | None = None

    async def wait(self, on_leave: Check = bool, does_own_work: Check = bool) -> Any:
        """Wait for the run, and return its result or raise its error.

        On an engine the caller holds no slot meanwhile, because the run has one of its own.
        `on_leave` is called as soon as the wait ends, before the caller waits for its slot again.

        The run may go on after this caller has left. The cleanup of a cancelled job waits for the
        run only if `does_own_work()` says that the run is working on this caller's own input. Both
        callbacks default to `bool`, as a function that does nothing and returns False.
        """
        execution = current_execution.get()
        if execution is None:
            return await self._wait(on_leave)
        try:
            return await execution.host.shared_runs.wait(execution, self._wait(on_leave))
        finally:
            goes_on = not self._task.done() and execution.host.loop is self._task.get_loop()
            if goes_on and (not execution.is_stopping or does_own_work()):
                # The run may still use this caller's input, which has to stay valid until then.
                execution.host.input_users.add(execution, self._task)

    async def _wait(self, on_leave: Check) -> Any:
        self._waiting += 1
        try:
            await asyncio.wait([self._task])
        finally:
            on_leave()
            self._waiting -= 1
            if self._waiting == 0 and not self._task.done():
                # The run is closed before it is cancelled, so that no new caller joins it. This
                # caller then waits until the run has ended.
                self._abandoned()
                self._task.cancel()
                await asyncio.wait([self._task])
        if self._error is not None:
            raise self._error.copy()
        error = self._task.exception()
        if error is None:
            return self._task.result()
        error = original_of(error)
        self._error = SharedError(error)
        raise error


def start_for(
    callers: Sequence[VariableContext],
    work: Callable[[], Coroutine[Any, Any, Any]],
    *,
    open_ended: bool = False,
) -> asyncio.Task[Any]:
    """Start `work` on behalf of callers, which are given by their context variables.

    The work sees only the values on which all callers agree, and has the latest of their deadlines.
    An `open_ended` run, which more callers may join, has no deadline: it is cancelled when the last
    caller leaves.
    """
    context = _agreed_variables(callers)
    step = shared_step([caller.get(current_step) for caller in callers], open_ended=open_ended)
    if step is not None:
        context.run(current_step.set, step)
        if step.job_id:  # the callers are steps of one job
            context.run(current_sink.set, callers[0].get(current_sink))
    if (
        open_ended or len(callers) > 1
    ):  # The next attempt of a caller may share its run with others.
        context.run(current_run.set, None)
    earlier = max(caller.get(earlier_attempts, 0) for caller in callers)
    if earlier:
        context.run(earlier_attempts.set, earlier)
    # One caller's stop must not end the run for the others. The stops of this thread stay, because
    # all callers on the event loop of a stage's thread belong to one execution.
    thread = threading.get_ident()
    context.run(stops.set, tuple(stop for stop in stops.get() if stop.thread == thread))
    executions = [caller.get(current_execution) for caller in callers]
    run = partial(_run, executions=executions, open_ended=open_ended)
    watched = HoldingExits(_watched(run, work))
    return asyncio.get_running_loop().create_task(watched, context=context)


async def _watched(call: Callable[[Any], Any], value: Any) -> Any:
    """Await a call in which no part starts after a cancellation, even a swallowed one."""
    direct = DirectCall(call, value)
    try:
        return await direct
    finally:
        direct.finish()


async def _run(
    work: Callable[[], Coroutine[Any, Any, Any]], executions: list[Any], open_ended: bool
) -> Any:
    """Await the work of a shared run, on the callers' engine if they have one. `executions` has the
    execution of each caller, or None for a caller without an engine.
    """
    first = next((execution for execution in executions if execution is not None), None)
    if first is not None:
        calls = first.host.common_resources.function_calls()
        if calls is not PLAIN_CALLS:
            # The resources around a caller may close before this run ends, so it opens its own.
            running_function.set(calls)
        return await first.host.shared_runs.run(first, work, executions, open_ended=open_ended)
    resources = current_resources()
    if resources is None:
        return await work()
    # These resources belong to a direct call, which may end before this run does.
    resources.retain()
    try:
        return await work()
    finally:
        await resources.close_async()


def _agreed_variables(callers: Sequence[VariableContext]) -> VariableContext:
    """Return a context with the variables on whose values all callers agree."""
    first, *other_callers = callers
    if not other_callers:
        return first.copy()
    agreed = VariableContext()
    for variable, value in first.items():
        theirs = [other.get(variable, _UNSET) for other in other_callers]
        if variable is context_variable:
            value = _agreed_values(value, theirs)
        elif variable is current_caller:
            names = {get_caller(caller) for caller in callers}
            if len(names) > 1:
                continue
            if any(their_value != value for their_value in theirs):
                value = names.pop()  # One caller's loan may end before the run does.
        elif variable is current_origin:
            value = get_origin(first)
            if not all(_same(value, get_origin(other)) for other in other_callers):
                continue
        elif variable is current_trace and value is not None:
            if any(getattr(their_value, "baggage", "") != value.baggage for their_value in theirs):
                value = replace(value, baggage="")
        elif not _is_plumbing(variable) and not all(
            _same(value, their_value) for their_value in theirs
        ):
            continue
        agreed.run(variable.set, value)
    return agreed


def _is_plumbing(variable: ContextVar[Any]) -> bool:
    """Return True for Holon's own variables that record where a run takes place and is traced. The
    run takes them from its first caller.
    """
    of_one_caller = (current_sink, running_function)
    return variable.name.startswith("holon_") and variable not in of_one_caller


def _agreed_values(first: Context, other_contexts: list[Any]) -> Context:
    """Return the entries of `flows.context` that all callers have in common."""
    if any(other is _UNSET for other in other_contexts):
        return Context({})

    def is_common(name: str, value: Any) -> bool:
        return all(_same(value, other._values.get(name, _UNSET)) for other in other_contexts)

    return Context({name: value for name, value in first._values.items() if is_common(name, value)})


def _same(one: Any, other: Any) -> bool:
    if one is other:
        return True
    try:
        return type(one) is type(other) and (one == other) is True
    except Exception:  # noqa: BLE001  # The user's `__eq__` may raise anything.
        return False


class Slot:
    """Holds the run that new callers may still join, or nothing."""

    __slots__ = ("context", "open")

    def __init__(self) -> None:
        self.context = context_variable.get()  # That of the first caller.
        self.open: SharedRun | None = None


class PerLoop[S]:
    """A separate state for each event loop, freed together with the loop.

    An idle state must not refer to its loop, as a task, future or lock would. Otherwise neither
    would ever be freed.
    """

    __slots__ = ("_lock", "_make", "_states")

    def __init__(self, make: Callable[[], S]) -> None:
        self._make = make
        self._states: WeakKeyDictionary[object, S] = WeakKeyDictionary()
        self._lock = threading.Lock()

    def current(self) -> S:
        """Return the state of the running loop. In a simulation, each node has its own."""
        loop = asyncio.get_running_loop()
        return self._of(getattr(loop, "holon_node", None) or loop)

    def of_engine(self) -> S:
        """Like `current`, but each engine on the loop has its own. A run that callers share has the
        resources and processes of one engine, and ends with it.
        """
        loop = asyncio.get_running_loop()
        execution = current_execution.get()
        is_on_engine = execution is not None and execution.host.loop is loop
        owner = execution.host.resources if is_on_engine else loop
        return self._of(owner)

    def _of(self, owner: object) -> S:
        with self._lock:
            state = self._states.get(owner)
            if state is None:
                state = self._states[owner] = self._make()
            return state
