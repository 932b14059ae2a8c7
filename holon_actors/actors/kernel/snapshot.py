"""Describes the living actors at one moment, for people and tools.

A snapshot is read from the *cells*, which are the kernel's objects for the actors. It sends no
message, so it also shows actors that are stuck, and it costs the actors nothing.
"""

from dataclasses import dataclass

from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.inspection.backlog import activity_of, age, walk
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.actors.snapshot.SystemStatistics")
@dataclass(frozen=True, slots=True)
class SystemStatistics:
    """Counts of a system's actors, dead letters, late replies and failures since its creation. The
    system's own actors are not counted.
    """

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
    None without children. Between two messages, the oldest running call of a concurrent method
    counts as the current message.

    `node` is the host of an actor with `dispatcher=Remote(...)`, as in `Member.address`. Until it
    has one, its `state` is "waiting". Its messages on the host are included, with ages that are
    exact to a second. The host's own snapshot has its children.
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
    activity = activity_of(cell)
    return ActorSnapshot(
        path=cell.local_path,
        state=cell.state_name,
        mailbox_depth=activity.unread,
        processed=activity.processed,
        restarts=cell.restarts,
        current_message=activity.message,
        current_age=age(activity.started_at, now),
        oldest_age=age(activity.oldest_at, now),
        pid=getattr(cell, "pid", None),
        supervision=type(cell.child_strategy).__name__ if cell.child_cells else None,
        node=cell.node,
    )
