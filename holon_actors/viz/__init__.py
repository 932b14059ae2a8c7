"""Observability for flows and systems: `visualize` draws them, `Debugger` pauses flows at
breakpoints, `Dashboard` serves a live web page for a system, and `metrics_registry` exposes its
metrics to Prometheus.

Names are loaded on first use, because most programs need only one of them.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:  # After a change of these imports, run `make names`.
    from holon_actors.telemetry.tracer import SpanRecord as SpanRecord
    from holon_actors.viz.dashboard import Dashboard as Dashboard
    from holon_actors.viz.dashboard.asgi import dashboard_app as dashboard_app
    from holon_actors.viz.debugger import Breakpoint as Breakpoint
    from holon_actors.viz.debugger import Debugger as Debugger
    from holon_actors.viz.debugger import DebuggerError as DebuggerError
    from holon_actors.viz.debugger import DebugState as DebugState
    from holon_actors.viz.debugger import NodeRun as NodeRun
    from holon_actors.viz.debugger import NoSuchNode as NoSuchNode
    from holon_actors.viz.debugger import NotPaused as NotPaused
    from holon_actors.viz.debugger import Playback as Playback
    from holon_actors.viz.debugger import RecordedRun as RecordedRun
    from holon_actors.viz.debugger import Recording as Recording
    from holon_actors.viz.debugger import RecordingError as RecordingError
    from holon_actors.viz.debugger import StillRunning as StillRunning
    from holon_actors.viz.errors import GraphvizFailed as GraphvizFailed
    from holon_actors.viz.errors import GraphvizMissing as GraphvizMissing
    from holon_actors.viz.graph import visualize as visualize
    from holon_actors.viz.metrics.registry import metrics_registry as metrics_registry
    from holon_actors.viz.metrics.run_report import NodeReport as NodeReport
    from holon_actors.viz.metrics.run_report import RunReport as RunReport
    from holon_actors.viz.tracing.recording import SpanExporter as SpanExporter
    from holon_actors.viz.tracing.recording import TraceRecorder as TraceRecorder


def __getattr__(name: str) -> object:
    from holon_actors.util.lazy_names import load  # noqa: PLC0415

    return load(__name__, name)


def __dir__() -> list[str]:
    return __getattr__("__all__")  # type: ignore[return-value]
