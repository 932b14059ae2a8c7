"""Runs the steps of a test: in this process, in a repeatable order, and with fakes and faults.

A `WatchedAttempt` is one call of a step. It stops before its function, and in a crash test also
after it, so that a fault can be injected there. The *driver* (`driver.py`), which runs the jobs of
a test, lets it continue when the engine has nothing else to do. The attempt's *phase* says where it
is. A *fake* is a function that the test has put in place of a step's own.
"""

import asyncio
import inspect
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from contextvars import ContextVar, copy_context
from copy import deepcopy
from functools import partial
from typing import Any, Literal, TypeVar

from holon_actors.durable.replay import Step, StepCall, Submission
from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.inputs import AS_IT_IS, NO_INPUT, CallArguments, Parameters, bind_input
from holon_actors.flows.signatures.shape import entry_of
from holon_actors.persistence.rows import Head
from holon_actors.runtime import Engine, WrongIsolation
from holon_actors.runtime.execution import Execution
from holon_actors.runtime.isolation.resolver import Placement
from holon_actors.runtime.submission import submitter_of

T = TypeVar("T")

# Takes an attempt, the callable of its step and the input, and returns what that callable does.
RunStep = Callable[["WatchedAttempt", Callable[[Any], Any], Any], Any]
Phase = Literal["before", "running", "after", "ending"]

current_attempt: ContextVar[WatchedAttempt | None] = ContextVar("holon_test_attempt", default=None)


class WaitingThread:
    """Runs sync steps in the thread of a test, while that thread waits for the engine.

    The steps then see what belongs to the thread, such as the transaction of a Django test. The
    test's thread is the one that has made this object.
    """

    def __init__(self) -> None:
        self._id = threading.get_ident()
        self._changed = threading.Condition()
        # The calls of `wait` in progress. There is more than one if a step waits too.
        self._waits = 0
        self._calls: deque[tuple[Callable[[], Any], Future[Any]]] = deque()

    def call(self, function: Callable[[], T]) -> T:
        """Call a function in the test's thread if that is waiting, and else in the current one."""
        result: Future[T] = Future()
        with self._changed:
            if self._waits:
                self._calls.append((partial(copy_context().run, function), result))
                self._changed.notify()
            else:
                result.cancel()
        with suppress(CancelledError):
            result.exception()  # This waits until the call is made or given up.
        return function() if result.cancelled() else result.result()

    def wait(self, start: Callable[[], Future[T]]) -> Future[T]:
        """Call `start`, and return its future. In the test's thread, first make the calls that
        other threads pass to `call`, until that future is done.
        """
        if threading.get_ident() != self._id:
            return start()
        with self._changed:
            self._waits += 1
        future = None
        try:
            future = start()
            future.add_done_callback(self._notify)
            while (call := self._next_call(future)) is not None:
                _call_into(*call)
            return future
        except BaseException:
            if future is not None:
                future.cancel()
            raise
        finally:
            with self._changed:
                self._waits -= 1
                while self._calls and not self._waits:
                    _, result = self._calls.popleft()
                    result.cancel()

    def _next_call(self, future: Future[Any]) -> tuple[Callable[[], Any], Future[Any]] | None:
        with self._changed:
            self._changed.wait_for(lambda: self._calls or future.done())
            return self._calls.popleft() if self._calls else None

    def _notify(self, _: object) -> None:
        with self._changed:
            self._changed.notify()


def _call_into(function: Callable[[], Any], result: Future[Any]) -> None:
    try:
        result.set_result(function())
    except (Exception, SystemExit, asyncio.CancelledError) as error:  # noqa: BLE001
        # These errors are the outcome of the step.
        result.set_exception(error)
    except BaseException as error:
        # Anything else, such as Ctrl-C or `pytest.fail`, ends the test.
        result.set_exception(RuntimeError(f"the step was interrupted by {error!r}"))
        raise


class _Lost(Exception):
    """The attempt has not run, as its engine has crashed or closed."""


class WatchedAttempt:
    """One attempt of a step. `on_change` is called in any thread when it stops or ends.

    It runs on the event loop if its function, or the fake of that, is async. Otherwise it runs in
    `thread` if that is given and is waiting, or else in a thread of the engine.
    """

    # Set by `submit`.
    execution: Execution[Any]

    def __init__(
        self,
        head: Head,
        call: StepCall,
        *,
        fake: Callable[..., Any] | None,
        thread: WaitingThread | None,
        stops_after: bool,
        committed: dict[str, Any],
        on_change: Callable[[], None],
        run_step: RunStep | None = None,
    ) -> None:
        self.head = head
        self.call = call
        self.step = call.step
        self.phase: Phase = "before"
        # Whether the faults of the current phase have been looked up.
        self.is_checked = False
        # True once the attempt's engine has crashed or closed, or the attempt was cancelled.
        self.is_lost = False
        # The position among the attempts of steps with this name.
        self.number = 0
        # An error that is raised in place of a result.
        self.injected: Exception | None = None
        # The number of the step's waits for other jobs that are in progress.
        self.waits = 0
        # The start by the test's clock, and by `time.monotonic`.
        self.started_at = (0.0, 0.0)
        self.is_async = self.step.flow.is_async if fake is None else FunctionBody(fake).is_async
        # The results of the steps with `transaction=` that have committed, by idempotency key.
        self._committed = committed
        self._fake = fake
        self._run_step = run_step
        self._apply_step: Callable[[Any], Any] = self.step.flow.apply
        self._thread = thread
        self._stops_after = stops_after
        self._on_change = on_change
        event = asyncio.Event if self.is_async else threading.Event
        self._may_run: Any = event()
        self._may_end: Any = event()

    def submit(self, engine: Engine, *, keeps_isolation: bool) -> None:
        """Start the attempt. With `keeps_isolation` it is an ordinary step, without a fake or a
        stop.
        """
        step = self.step
        placement = None
        keeps_isolation &= not step.has_transaction
        if not keeps_isolation and self.is_async:
            placement = Placement("loop", self._run_on_loop)
            # A test ignores isolations, so a wrong one is no error here.
            with suppress(WrongIsolation):
                staged = engine._isolations.placement_of_step(step.flow, None)
                if staged.isolation == "loop" and not staged.in_processes:
                    # This form runs the flow's sync functions outside of the event loop.
                    self._apply_step = staged.apply
        elif not keeps_isolation:
            placement = Placement("thread", self._run_in_thread)
        self.execution = submitter_of(engine).submit_valid(
            step.flow, self.call.value, step.isolation, placement
        )
        self.execution.add_done_callback(lambda _: self._on_change())

    @property
    def is_stopped(self) -> bool:
        """True while the attempt waits for `proceed`."""
        return self.phase in ("before", "after")

    def proceed(self, now: float) -> None:
        """Let the attempt run its function, or return from it."""
        self.is_checked = False
        if self.phase == "before":
            self.phase = "running"
            self.started_at = now, time.monotonic()
            self._may_run.set()
        else:
            self.phase = "ending"
            self._may_end.set()

    def lose(self) -> None:
        """End the attempt without a further stop. If its function has not started, it will not."""
        self.is_lost = True
        if self.phase == "before":
            self.injected = _Lost()
        if self.is_stopped:
            self.phase = "ending"
        self._may_run.set()
        self._may_end.set()

    # --- the function ---

    async def _run_on_loop(self, value: Any) -> Any:
        current_attempt.set(self)
        await self._may_run.wait()
        if self._has_committed:
            return self._committed[self.call.key.text]
        self._raise_injected()
        try:
            result = self._note_result(await self._apply(value))
        except Exception:
            if self._stop_after():
                await self._may_end.wait()
            self._raise_injected()
            raise
        if self._stop_after():
            await self._may_end.wait()
        self._raise_injected()
        return result

    def _run_in_thread(self, value: Any) -> Any:
        current_attempt.set(self)
        self._may_run.wait()
        if self._has_committed:
            return self._committed[self.call.key.text]
        self._raise_injected()
        try:
            if self._thread is None:
                result = self._apply(value)
            else:
                result = self._thread.call(lambda: self._apply(value))
            if inspect.iscoroutine(result):
                result = asyncio.run(result)
            return self._note_result(result)
        finally:
            if self._stop_after():
                self._may_end.wait()
            self._raise_injected()

    def _apply(self, value: Any) -> Any:
        if self._run_step is not None:
            return self._run_step(self, self._apply_step, value)
        if self._fake is None:
            return self._apply_step(value)
        arguments = _arguments(self.step, value)
        return self._fake(*arguments.args, **arguments.kwargs)

    @property
    def _has_committed(self) -> bool:
        return self.call.key.text in self._committed

    def _note_result(self, result: Any) -> Any:
        """Keep the result of a step with `transaction=`, so that a later attempt returns it and
        does not run again. A real engine stores such a result in the step's transaction.
        """
        if self.step.has_transaction:
            self._committed[self.call.key.text] = result
        return result

    def _stop_after(self) -> bool:
        """Enter the phase "after" if the attempt has to stop there. Returns whether it has."""
        if not self._stops_after or self.is_lost:
            return False
        self.phase = "after"
        self._on_change()
        return True

    def _raise_injected(self) -> None:
        if self.injected is not None and not self._has_committed:
            raise self.injected

    # --- the input ---

    def input(self) -> Any:
        """Return a copy of the step's argument, for the timeline. It is a dict by parameter if the
        step has several, or if the input of its job has only a setting.
        """
        value = self.call.value
        if type(value) is Submission:
            value = None if value.data is NO_INPUT else value.data
        else:
            with suppress(Exception):  # the step itself reports an invalid input
                value = _input_of(self.step, _arguments(self.step, value), self.head.flow)
        with suppress(Exception):
            return deepcopy(value)
        return value


def _parameters(step: Step) -> Parameters:
    return getattr(entry_of(step.flow).body, "parameters", AS_IT_IS)


def _arguments(step: Step, value: Any) -> CallArguments:
    return bind_input(step.name, _parameters(step), value)


def _input_of(step: Step, arguments: CallArguments, job_flow: str) -> Any:
    args = arguments.args
    kwargs = arguments.kwargs
    # The arguments of an ask or a send are the entity, a class name, and the message.
    if step.is_message:
        return args[-1]
    parameters = _parameters(step)
    has_setting = parameters.shape != "many" and not parameters.settings.isdisjoint(kwargs)
    is_setting_of_job = has_setting and step.name == job_flow
    if len(args) + len(kwargs) <= 1 and not is_setting_of_job:
        return next(iter((*args, *kwargs.values())), None)
    names = () if parameters is AS_IT_IS else parameters.positional
    by_name: dict[str, Any] = dict(zip(names, args, strict=False))
    if len(args) > len(names):
        by_name[parameters.rest or "args"] = args[len(names) :]
    return by_name | kwargs
