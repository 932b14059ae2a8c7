"""The engine on which a debugger runs a durable flow."""

import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from holon_actors.durable.testing.attempts import WatchedAttempt
from holon_actors.durable.testing.engine import DrivenEngine
from holon_actors.flows import Flow
from holon_actors.flows.calling.stepping import NodeRunner


class DebugEngine(DrivenEngine):
    """Hands each attempt of a step to `runner`, which may pause it. `path_of` returns its node id.

    The virtual clock follows real time only while a step's function runs. So a step that hangs
    times out, and one that is paused does not.
    """

    _is_for_the_process = False

    def __init__(
        self,
        flows: dict[str, Flow[Any, Any]],
        runner: NodeRunner,
        path_of: Callable[[Flow[Any, Any]], str],
        **settings: Any,
    ) -> None:
        super().__init__(flows, **settings)
        self._node_runner = runner
        self._path_of = path_of
        self._steps.run_step = self._run_step

    def _run_step(
        self, attempt: WatchedAttempt, apply: Callable[[Any], Any], step_input: Any
    ) -> Any:
        def timed(value: Any) -> Any:
            with self._in_real_time(attempt):
                return apply(value)

        async def timed_async(value: Any) -> Any:
            with self._in_real_time(attempt):
                return await apply(value)

        self._stop_time_of(attempt)
        flow = attempt.step.flow
        if attempt.is_async:
            return self._node_runner.run_async(self._path_of(flow), flow, timed_async, step_input)
        return self._node_runner.run(self._path_of(flow), flow, timed, step_input)

    @contextmanager
    def _in_real_time(self, attempt: WatchedAttempt) -> Iterator[None]:
        attempt.started_at = self._clock.now(), time.monotonic()
        try:
            yield
        finally:
            self._stop_time_of(attempt)

    def _stop_time_of(self, attempt: WatchedAttempt) -> None:
        # The driver counts the real time since the start, so a start in the future counts none.
        attempt.started_at = self._clock.now(), math.inf
