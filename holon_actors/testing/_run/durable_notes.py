"""Adds the jobs and entities of the application to the trace of a simulated run.

An engine does its work with actors of its own, whose messages mean nothing to the application. So
the trace also gets each *turn*, which is an entity's handling of one message, and what the writes
to the simulated store have changed. Each note names the node, and then the job or the entity.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from holon_actors.telemetry.tracer import error_line
from holon_actors.testing._loop.life import NODE
from holon_actors.testing._text.describe import stable_line

if TYPE_CHECKING:
    from holon_actors.durable.testing import Changes
    from holon_actors.persistence.rows.entity_layouts import Name
    from holon_actors.storage.store import Write
    from holon_actors.testing._kernel.recording import RunRecorder


class DurableNotes:
    """Records what entity hosts and the simulated store report."""

    def __init__(self, recorder: RunRecorder) -> None:
        self._recorder = recorder
        self._changes: Changes | None = None

    def note_message(self, entity: Name, message: object) -> None:
        """Record the start of a turn."""
        self._recorder.note("turn", _current_node(), entity.trace_label, message)

    def note_failure(self, entity: Name, subject: str, error: Exception) -> None:
        """Record that a turn or a hook has failed."""
        text = stable_line(f"fails in {subject}: {error_line(error)}")
        self._recorder.note("error", _current_node(), entity.trace_label, text)

    def note_write(self, node: str, write: Write) -> None:
        """Record what a node has changed with a write that the store has applied."""
        if self._changes is None:
            # A simulation without a store does not need the package `durable`.
            from holon_actors.durable.testing import Changes  # noqa: PLC0415

            self._changes = Changes()
        # A scenario may write rows of its own, which are not in the format of an engine.
        with suppress(Exception):
            for change in self._changes.of(write):
                self._recorder.note(change.kind, node, change.subject, stable_line(change.text))


def _current_node() -> str:
    life = NODE.get()
    return "scenario" if life is None else life.node
