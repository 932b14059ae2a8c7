"""What an engine's actors, its servers and its submitter all know about its calls.

The *call log* counts calls for the dashboard. A *watch* also times the nodes of flows, and exists
only while a client, such as a dashboard, keeps asking for it.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol
from weakref import WeakSet

from holon_actors.runtime.monitoring.call_log import CallLog
from holon_actors.runtime.monitoring.flow_watch import FlowWatch
from holon_actors.runtime.trace import Trace

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.runtime.engine import Engine
    from holon_actors.runtime.execution import Execution
    from holon_actors.telemetry.metric_values import Readings


class Server(Protocol):
    """A server that runs its flows on an engine, which reports its metrics."""

    def read_metrics(self, readings: Readings) -> None:
        """Add the server's metrics to `readings`."""


class EngineMonitor:
    """The call log and the servers of one engine. It exists before the engine starts."""

    def __init__(self) -> None:
        self.calls = CallLog(time.monotonic)
        self.servers: WeakSet[Server] = WeakSet()

    def add_server(self, server: Server) -> None:
        """Count the engine's calls from now on, and report the server's metrics."""
        self.servers.add(server)
        self.calls.serve()

    def keep_watching(self, clock: Callable[[], float]) -> FlowWatch:
        """Start to time the engine's flows, or go on with that, and return the watch."""
        calls = self.calls
        if calls.watch is None:
            calls.watch = FlowWatch(clock)
        calls.turn_on()
        calls.watch.keep()
        return calls.watch

    def note_new(self, execution: Execution[Any], trace: bool) -> None:
        """Start to measure a new execution, as far as anybody wants that. With `trace`, its
        caller wants all its spans.
        """
        calls = self.calls
        if calls.is_on:
            execution.timed_from = calls.clock()
        if calls.watch is None:
            if calls.failing:
                calls.begins(execution)
        elif calls.watch.is_over:
            calls.watch = None
        else:
            calls.watch.begins(execution)
        if trace:  # This replaces any `NodeTimings`, which keep only some spans.
            execution.trace = Trace(execution.flow.meta.name)


class BlockingFlows:
    """Reports flows that block the event loop, as the kernel reports such handlers."""

    def __init__(self, system: ActorSystem) -> None:
        self.limit_s = system._dispatcher._slow_s
        self._log = system._log

    def report(self, execution: Execution[Any], took_s: float) -> None:
        """Warn of an execution that has blocked the loop for longer than `limit_s`."""
        self._log.blocking_flow(execution.flow.meta.name, took_s)


def monitor_of(engine: Engine) -> EngineMonitor:
    """Return the monitor of an engine."""
    return engine._monitor
