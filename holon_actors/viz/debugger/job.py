"""Runs a debugged durable flow as a job, on a store in memory and a clock that skips waits.

The job is the outermost node, and each attempt of a step is a node within it. A step that is
replayed from its record does not run, so it is no node a second time.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from holon_actors.flows import Flow, flow
from holon_actors.flows.calling.wiring import child_path
from holon_actors.viz.debugger.pausing import PausingRunner

if TYPE_CHECKING:
    from holon_actors.durable.testing import DebugEngine

_JOB_ID = "debugged"

_engine_settings: ContextVar[Mapping[str, Any]] = ContextVar("holon_debug_engine_settings")


@contextmanager
def engine_settings(**settings: Any) -> Iterator[None]:
    """Pass arguments of `DurableEngine` to the engines of the jobs that the block debugs."""
    with _engine_settings.set(settings):
        yield


@flow(name="wait_for_event")
async def _waiting(reason: str) -> None:
    """The node at which a job pauses if only an event can let it continue."""


class DebuggedJob:
    """One run of a durable flow. `raw_input` is its input before validation."""

    def __init__(self, debugged: Flow[Any, Any], raw_input: Any, runner: PausingRunner) -> None:
        self._flow = debugged
        self._raw_input = raw_input
        self._runner = runner
        self._paths = dict(_paths_in(debugged, debugged.label))
        self._engine: DebugEngine | None = None  # set while the job exists
        self._events: list[tuple[str, Any]] = []  # the name and the value of each one so far

    async def send_event(self, name: str, value: Any) -> None:
        """Send an event to the job, or keep it until the job is submitted."""
        if self._engine is not None:
            await self._engine.send_event(_JOB_ID, name, value)
        self._events.append((name, value))

    async def run(self, valid_input: Any) -> Any:
        """Run the outermost node, and return the job's result."""

        async def run_job(value: Any) -> Any:
            # A submit validates its input, and a validator must not change a value twice.
            return await self._run_job(self._raw_input if value is valid_input else value)

        try:
            return await self._runner.run_async(self._flow.label, self._flow, run_job, valid_input)
        finally:
            # A step that has lost a race may still be paused in its thread.
            self._runner.abandon()

    async def _run_job(self, value: Any) -> Any:
        from holon_actors.durable.testing import DebugEngine  # noqa: PLC0415  # slow to import

        flows = {self._flow.meta.name: self._flow}
        settings = _engine_settings.get({})
        async with DebugEngine(flows, self._runner, self._path_of, **settings) as engine:
            await engine.submit(self._flow, value, id=_JOB_ID)
            for event in self._events:
                await engine.send_event(_JOB_ID, *event)
            self._engine = engine
            try:
                return await self._result(engine)
            finally:
                self._engine = None

    async def _result(self, engine: DebugEngine) -> Any:
        """Wait for the job. If it is stuck, pause, and give up unless an event is sent then."""
        from holon_actors.durable.testing import JobStuck  # noqa: PLC0415  # slow to import

        while True:
            try:
                return await engine.job(_JOB_ID)
            except JobStuck as stuck:
                events_before = len(self._events)
                _, _, reason = str(stuck).partition(": ")
                self._runner.pause_next()
                path = self._path_of(_waiting)
                await self._runner.run_async(path, _waiting, _waiting.apply, reason)
                if len(self._events) == events_before:
                    raise

    def _path_of(self, step: Flow[Any, Any]) -> str:
        """Return the id of a step. One that a durable function calls is not in the graph."""
        return self._paths.get(step) or f"{self._flow.label}/{step.label}"


def _paths_in(node: Flow[Any, Any], path: str) -> Iterator[tuple[Flow[Any, Any], str]]:
    yield node, path
    for part in node.body.parts:
        yield from _paths_in(part.flow, child_path(path, part))
