"""A recorded run, for the prompt of `holon debug`."""

from __future__ import annotations

from collections.abc import Callable

from holon_actors.cli.debugging.stops import Stop
from holon_actors.viz import Playback, RecordedRun, Recording

__all__ = ["RecordedFlow"]


class RecordedFlow:
    """A place in a recording. Nothing runs."""

    moves = ("step", "into", "out", "resume", "to", "back", "restart")

    def __init__(self, recording: Recording) -> None:
        self._recording = recording
        self._playback = Playback(recording)

    @property
    def names(self) -> list[str]:
        """The names of all nodes, for completion."""
        return sorted({run.node for run in self.runs})

    @property
    def runs(self) -> tuple[RecordedRun, ...]:
        """All runs of nodes."""
        return self._recording.runs

    def look(self) -> Stop:
        """Return the current place."""
        if self._playback.current is None:
            status = "done" if self._recording.error is None else "failed"
            return Stop(status=status, error=self._recording.error, result=self._recording.result)
        return Stop(status="paused", reason="recorded", stack=self._playback.stack)

    def recording(self) -> Recording:
        """Return the recording."""
        return self._recording

    def move(self, verb: str, node: str) -> Stop:
        """Go to another place. `node` is for "to"."""
        if verb == "restart":
            self._playback = Playback(self._recording)
            return self.look()
        ways: dict[str, Callable[[], object]] = {
            "step": self._playback.step,
            "into": self._playback.step_into,
            "out": self._playback.step_out,
            "resume": self._playback.run_to,
            "to": lambda: self._playback.run_to(node),
            "back": self._playback.back,
        }
        ways[verb]()
        return self.look()
