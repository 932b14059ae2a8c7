"""Describes the living actors at one moment, for people and tools.

A snapshot is read from the *cells*, which are the kernel's records of the actors. It sends no
message, so it also shows actors that are stuck, and it costs the actors nothing.
"""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.inspection.backlog import (
    current_message,
    oldest_arrival,
    since,
    walk,
)
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.actors.snapshot.SystemStatistics")
@dataclass(frozen=True, slots=True)
class SystemStatistics:
    """Counts since the system was created. The system's own actors are not counted."""

    actors: int
    spawned: int
    dead_letters: int
    late_answers: int
    failures: int


@wire_named("holon_actors.actors.snapshot.ActorSnapshot")
@dataclass(frozen=True, slots=True)
class ActorSnapshot:
    """The state of an actor at one moment.

    `state` is "starting", "running", "failed", "restarting" or "stopping". `current_message` is the
    class name of the message that is being handled, and `current_age` the time since its handler
    started. `oldest_age` is the time for which the oldest unread message has waited. Ages are in
    seconds, and None if there is no such message. `pid` is the process of an actor with
    `dispatcher="process"`, and `supervision` the class of the strategy for an actor's children, or
    None without children.

    `node` is the host of an actor with `dispatcher=Remote(...)`, as in `Member.address`. Until it
    has one, its `state` is "waiting". The host's own snapshot has its current message and children.
    """

    path: str
    state: str
    mailbox_depth: int
    processed: int
    restarts: int
    current_message: str | None
    current_age: float | None
    oldest_age: float | None
    pid: int | None = None
    supervision: str | None = None
    node: str | None = None


def take_snapshot(root: Cell, now: float) -> list[ActorSnapshot]:
    """Return a snapshot of each actor below `root`: parents before children, siblings by age."""
    return [_snapshot_of(cell, now) for cell in walk(root) if cell is not root]


def _snapshot_of(cell: Cell, now: float) -> ActorSnapshot:
    message = current_message(cell)
    oldest = oldest_arrival(cell)
    return ActorSnapshot(
        path=cell.local_path,
        state=cell.state_name,
        mailbox_depth=cell.depth,
        processed=cell._processed,
        restarts=cell.restarts,
        current_message=None if message is None else type(message).__name__,
        current_age=None if message is None else max(0.0, now - since(cell)),
        oldest_age=None if oldest is None else max(0.0, now - oldest),
        pid=getattr(cell, "pid", None),
        supervision=type(cell._policy).__name__ if cell._children else None,
        node=cell.node,
    )
