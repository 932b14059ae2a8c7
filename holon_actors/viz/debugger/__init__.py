"""The flow debugger: breakpoints, stepping, history and recordings."""

from holon_actors.viz.debugger.debugger import Debugger, DebugState
from holon_actors.viz.debugger.errors import (
    DebuggerError,
    NoSuchNode,
    NotPaused,
    RecordingError,
    StillRunning,
)
from holon_actors.viz.debugger.node_run import Breakpoint, NodeRun
from holon_actors.viz.debugger.playback import Playback
from holon_actors.viz.debugger.recording import RecordedRun, Recording

__all__ = [
    "Breakpoint",
    "DebugState",
    "Debugger",
    "DebuggerError",
    "NoSuchNode",
    "NodeRun",
    "NotPaused",
    "Playback",
    "RecordedRun",
    "Recording",
    "RecordingError",
    "StillRunning",
]
