"""`crash_test`: runs a scenario once for each point at which something can go wrong.

A *point* is a fault at one place. For example, "crash after charge#1" is a crash after the first
call of the step `charge`. The *usual run* has no faults, and collects the points. Each point then
gets a run of its own. An error or a cancel may lead to compensating steps that the usual run never
reaches. These steps get further runs, with a crash in addition to the first fault.
"""

import asyncio
import inspect
import logging
import tempfile
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from holon_actors.durable import JobPaused
from holon_actors.durable.testing import FAULTS, Points, Reached, fire_reminders
from holon_actors.errors import ConfigError
from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.jobs import FINISHED
from holon_actors.telemetry.tracer import error_line
from holon_actors.testing._text.timeline_picture import timeline_svg
from holon_actors.testing.conditions import assert_not_false, call_check, without_waiting
from holon_actors.testing.engine import TestEngine, add_timeline
from holon_actors.testing.errors import CrashTestFailed
from holon_actors.typed_values.setting_checks import check_one_of, require
from holon_actors.util.loops.asyncio_private import running_loop

__tracebackhide__ = True  # pytest shows the frames of the test, and not those of this module

_LOGGERS = ("holon_actors", "holon_actors.actor", "holon_actors.durable", "holon_actors.retries")
_ENDS_THE_TEST = ("Skipped", "XFailed", "Exit")  # the outcomes of pytest that are no failure


def crash_test(
    scenario: Callable[[Any], Any],
    invariant: Callable[[Any], Any],
    *,
    faults: Iterable[str] = FAULTS,
    only: str | None = None,
    **engine_arguments: Any,
) -> list[str]:
    """Run a scenario without faults, and then once for each point at which a fault can happen, such
    as "crash after charge#1". Returns the points.

    Each run has a new `TestEngine`. After the scenario, time is skipped until no job has a timer
    and the reminders of stored actors have fired, and then the invariant is checked. A run fails if
    a job is paused or never runs out of timers (`JobStuck`), the invariant raises or returns False,
    or the scenario raises. Exceptions of the scenario are ignored after an error, a cancel, or a
    crash in a step with `idempotent=False`. The run without faults warns if it ends with a job that
    still waits, a reminder that has not fired, or a dead letter.

    Args:
        scenario: gets the engine, which is async if the scenario is. It has to reset the state of
            the application first.
        invariant: gets the engine too. It may be async if the scenario is.
        faults: the kinds to try, of "crash", "duplicate", "error" and "cancel".
        only: a point. Only its run is made.
        engine_arguments: those of `TestEngine`.

    Raises:
        CrashTestFailed: for the first run with a fault that fails. If the run without faults fails,
            its exception is raised unchanged.
        ConfigError: a fault is unknown, there are no points, a point is not reached, or an event
            loop is running.

    Example:
        from holon_actors import flow
        from holon_actors.testing import crash_test

        payments = {}

        @flow
        async def charge(order: str) -> None:
            payments[order] = 10  # safe to repeat, unlike `+= 10`

        @flow(durable=True)
        async def checkout(order: str) -> None:
            await charge(order)

        def scenario(engine):
            payments.clear()
            engine.execute(checkout, "A7")

        def is_paid_once(engine):
            return payments == {"A7": 10}

        crash_test(scenario, is_paid_once, faults=["crash"], flows=[checkout])
    """
    kinds = [faults] if isinstance(faults, str) else [*faults]
    for kind in kinds:
        check_one_of("crash_test(faults)", kind, FAULTS)
    if only is not None:
        is_point = type(only) is str and only != ""
        require("crash_test(only)", only, is_point, 'a point, such as "crash after charge#1"')
    if running_loop() is not None:
        raise ConfigError(
            "crash_test() blocks, and has its own event loops: call it in a test that is a plain"
            " `def`. Its scenario may be async."
        )
    for name, value in engine_arguments.items():
        if isinstance(value, Iterator):  # every run needs all of its items
            engine_arguments[name] = [*value]
    trial = _Trial(scenario, invariant, engine_arguments)
    if only is not None:
        trial.run(only)
        return [only]
    usual = trial.run("")
    points = _points_of(usual, kinds)
    if not points:
        raise ConfigError(
            f"the scenario has no point for the faults {kinds}: it has to submit a job, or to call"
            " a stored actor, that the engine has in flows= or entities="
        )
    further = []
    for point in points:
        reached = trial.run(point)
        if "crash" in kinds and point.startswith(("error", "cancel")):
            further += [f"{point}, {crash}" for crash in _compensations(reached, usual)]
    for point in further:
        trial.run(point)
    return points + further


def _points_of(usual: Sequence[Reached], kinds: Sequence[str]) -> list[str]:
    """Return the points of the usual run that have these kinds of faults, kind by kind."""
    points: list[str] = []
    for kind in FAULTS:
        if kind in kinds:
            points += (reached.point for reached in usual if reached.fault == kind)
    return points


def _compensations(reached: Sequence[Reached], usual: Sequence[Reached]) -> list[str]:
    """Return the crash points of the calls that occur only after the fault of a run. Of the many
    backoffs of a step that keeps failing, only the first counts.
    """
    usual_names = {call.name for call in usual}
    usual_cleanup = {call.point for call in usual if call.is_cleanup}
    crashes = [call for call in reached if call.follows_fault and call.fault == "crash"]
    backoffs = [call for call in crashes if call.name == "backoff"]
    points = []
    for call in crashes:
        is_later_backoff = call.name == "backoff" and call is not backoffs[0]
        is_new_cleanup = call.is_cleanup and call.point not in usual_cleanup
        is_new = call.name not in usual_names or is_new_cleanup
        if is_new and not is_later_backoff:
            points.append(call.point)
    return points


@dataclass(frozen=True)
class _Trial:
    """Makes the runs of one test."""

    scenario: Callable[[Any], Any]
    invariant: Callable[[Any], Any]
    engine_arguments: Mapping[str, Any]

    def __post_init__(self) -> None:
        for name, function in (("scenario", self.scenario), ("invariant", self.invariant)):
            require(f"crash_test({name})", function, callable(function), "a function of the engine")
        is_possible = _is_async(self.scenario) or not _is_async(self.invariant)
        expected = "a plain function, unless the scenario is async too"
        require("crash_test(invariant)", self.invariant, is_possible, expected)

    def run(self, point: str) -> list[Reached]:
        """Run the scenario with the fault of `point`, or with none for "". Return the points that
        the run has reached.
        """
        engine = TestEngine(**self.engine_arguments)
        points = engine._points = Points(point)
        with _held_logs() as logs:
            if _is_async(self.scenario):
                error = asyncio.run(self._run_async(engine, points))
            else:
                error = self._run_blocking(engine, points)
            if error is None and not points.planned:
                logs.clear()
                return points.reached
        if error is not None and not point:
            add_timeline(error, engine.timeline)
            raise error
        if points.planned:
            raise ConfigError(
                f"the run has not reached the point {point!r}: check its spelling, and that the"
                f" scenario resets all state and does the same in every run\n{engine.timeline}"
            ) from error
        assert error is not None
        raise _failure(point, error, engine) from error

    def _run_blocking(self, engine: TestEngine, points: Points) -> BaseException | None:
        with engine as blocking, _Outcome() as outcome:
            with _Outcome(is_ignored=lambda: points.may_raise) as of_scenario:
                _check_not_awaitable("scenario", self.scenario(blocking))
            of_scenario.raise_error()
            blocking._loop.run(_finish(engine, points))
            call = call_check(lambda: _check_not_awaitable("invariant", self.invariant(blocking)))
            assert_not_false("the invariant", without_waiting(call, "the invariant must not wait"))
        return outcome.error

    async def _run_async(self, engine: TestEngine, points: Points) -> BaseException | None:
        async with engine:
            with _Outcome() as outcome:
                with _Outcome(is_ignored=lambda: points.may_raise) as of_scenario:
                    await self.scenario(engine)
                of_scenario.raise_error()
                await _finish(engine, points)
                engine._outcomes.raise_first()
                assert_not_false("the invariant", await call_check(self.invariant, engine))
        return outcome.error


class _Outcome:
    """Catches what a block of the test raises, which includes `pytest.fail`. An `Exception` is
    discarded if `is_ignored` then returns True. Its default, `bool`, returns False.
    """

    def __init__(self, is_ignored: Callable[[], bool] = bool) -> None:
        self.error: BaseException | None = None
        self._is_ignored = is_ignored

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        is_interrupt = isinstance(error, KeyboardInterrupt | SystemExit | asyncio.CancelledError)
        if is_interrupt or type(error).__name__ in _ENDS_THE_TEST:
            return False
        self.error = None if isinstance(error, Exception) and self._is_ignored() else error
        return True

    def raise_error(self) -> None:
        """Raise the error that was caught, if any."""
        if self.error is not None:
            raise self.error


def _is_async(function: Callable[..., Any]) -> bool:
    return FunctionBody(function).is_async


def _check_not_awaitable(name: str, result: Any) -> Any:
    if inspect.iscoroutine(result):
        result.close()
        raise ConfigError(f"the {name} has returned a coroutine: make it an `async def`")
    return result


async def _finish(engine: TestEngine, points: Points) -> None:
    """Let the jobs and entities do all that they can, and end the faults. Raises `JobPaused` and
    `JobStuck`.
    """
    await engine._open_driver.skip_timers_of_jobs()
    unfired_reminders = await fire_reminders(engine._open_driver)
    points.is_on = False
    for head in tuple(engine._observed.heads.values()):
        if head.status == "paused":
            raise JobPaused(head.id, head.pause_reason or "", head.step, head.error)
    if not points.injected:
        _warn_of_unfinished_work(engine, unfired_reminders)


def _warn_of_unfinished_work(engine: TestEngine, unfired_reminders: Sequence[str]) -> None:
    waiting = [job.id for job in engine._open_driver.jobs_of_test() if job.status not in FINISHED]
    if waiting:
        text = f"the invariant is checked although the jobs {waiting} have not finished"
        warnings.warn(f"{text}: send the events that they wait for", stacklevel=1)
    if unfired_reminders:
        text = (
            f"the invariant is checked although the reminder {unfired_reminders[0]} has not fired"
        )
        warnings.warn(f"{text}: call engine.advance() in the scenario", stacklevel=1)
    dead_letters = engine._observed.dead_letters
    if dead_letters:
        text = f"the run without faults has {len(dead_letters)} dead letter(s)"
        warnings.warn(f"{text}, the first in {dead_letters[0]}", stacklevel=1)


def _failure(point: str, error: BaseException, engine: TestEngine) -> CrashTestFailed:
    cause = error_line(error)
    svg = timeline_svg(point, cause.partition("\n")[0], engine._timeline.entries())
    with tempfile.NamedTemporaryFile(prefix="holon-crash-", suffix=".svg", delete=False) as file:
        file.write(svg.encode())
    return CrashTestFailed(point, Path(file.name), cause, engine.timeline)


@contextmanager
def _held_logs() -> Iterator[list[logging.LogRecord]]:
    """Hold back the engine's log records, and write them at the end unless the list was cleared.

    A run that passes has logged the fault that was injected, which would only be noise.
    """
    loggers = [logging.getLogger(name) for name in _LOGGERS]
    records: list[logging.LogRecord] = []

    def hold(record: logging.LogRecord) -> bool:
        records.append(record)
        return False

    for logger in loggers:
        logger.addFilter(hold)
    try:
        yield records
    finally:
        for logger in loggers:
            logger.removeFilter(hold)
        for record in records:
            logging.getLogger(record.name).handle(record)
