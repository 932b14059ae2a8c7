"""Calls the `health_check` of a `MeshNode` periodically, and keeps the reason of its failure.

The reason is shown without authentication, so it has only the class of an exception. The log has
the rest.
"""

import asyncio
import inspect
import logging
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import copy_context

from holon_actors.actors.kernel.asks.reject import for_future
from holon_actors.typed_values.setting_checks import require
from holon_actors.util.loops.loop_clock import is_simulated

INTERVAL_S = 2.0
TIMEOUT_S = 5.0
_THREADS_MAX = 16  # A sync check cannot be cancelled, so each call that hangs keeps its thread.

_logger = logging.getLogger("holon_actors")


class _Exited(Exception):
    """Stands for the `SystemExit` of a check's thread, which would stop the event loop."""


class HealthCheck:
    """Runs `function` from `start` until `stop`, and calls `on_change` when `failure` changes."""

    def __init__(
        self, node_name: str, function: Callable[[], object], on_change: Callable[[], None]
    ) -> None:
        require("MeshNode(health_check)", function, callable(function), "a function")
        self.failure: str | None = None
        self._node_name = node_name
        self._function = function
        self._on_change = on_change
        self._threads: list[threading.Thread] = []
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Wait for the first check, and schedule the others."""
        await self._check()
        self._task = asyncio.create_task(self._repeat())

    def stop(self) -> None:
        """Cancel the checks."""
        if self._task is not None:
            self._task.cancel()

    async def _repeat(self) -> None:
        while True:
            await asyncio.sleep(INTERVAL_S)
            self._threads = [thread for thread in self._threads if thread.is_alive()]
            if len(self._threads) < _THREADS_MAX:
                await self._check()

    async def _check(self) -> None:
        call = asyncio.create_task(self._is_healthy())
        try:
            # Unlike `asyncio.timeout`, this ends even if the function ignores its cancellation.
            await asyncio.wait([call], timeout=TIMEOUT_S)
        finally:
            call.cancel()
        if not call.done():
            self._record(f"the health check has not returned within {TIMEOUT_S:g} s")
        elif call.cancelled():
            self._record("the health check raised CancelledError")
        elif isinstance(call.exception(), _Exited):
            self._record("the health check raised SystemExit")
        elif (error := call.exception()) is not None:
            self._record(f"the health check raised {type(error).__name__}", error)
        else:
            self._record(None if call.result() else "the health check returned False")

    async def _is_healthy(self) -> bool:
        result: object
        if inspect.iscoroutinefunction(self._function) or is_simulated(asyncio.get_running_loop()):
            result = self._function()
        else:
            result = await asyncio.wrap_future(self._call_in_thread())
        if inspect.isawaitable(result):
            result = await result
        return result is None or bool(result)

    def _call_in_thread(self) -> Future[object]:
        outcome: Future[object] = Future()
        outcome.set_running_or_notify_cancel()
        context = copy_context()

        def call() -> None:
            try:
                outcome.set_result(context.run(self._function))
            except Exception as error:  # noqa: BLE001  # `_check` reports it.
                outcome.set_exception(for_future(error))
            except SystemExit:
                outcome.set_exception(_Exited())

        # A thread of an executor would keep the process from exiting while the check hangs.
        thread = threading.Thread(target=call, name="holon-health-check", daemon=True)
        thread.start()
        self._threads.append(thread)
        return outcome

    def _record(self, failure: str | None, error: BaseException | None = None) -> None:
        if failure == self.failure:
            return
        self.failure = failure
        if failure is None:
            _logger.info("node %s is healthy again", self._node_name)
        else:
            _logger.warning("node %s gets no calls: %s", self._node_name, failure, exc_info=error)
        self._on_change()
