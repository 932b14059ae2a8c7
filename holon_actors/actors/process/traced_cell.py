"""Traces of the messages to process actors.

The span is that of the proxy's handler, so it includes the way to the process and back. What the
process sends meanwhile belongs to the span: see `ActorProcess`.
"""

from __future__ import annotations

from holon_actors.actors.kernel._traced import TracedCell
from holon_actors.actors.process.cell import ProcessCell


class TracedProcessCell(TracedCell, ProcessCell):
    """The cell of a process actor whose messages may belong to a trace. It has no fields."""

    __slots__ = ()
