"""The states of an actor, and the allowed transitions.

                    +---------------------------+
                    v                           |
    STARTING -> RUNNING -> FAILED -> RESTARTING-+
        |          |          |          |
        +----------+----------+----------+--> STOPPING -> STOPPED

An actor is RUNNING when it is made. If it has a `started` hook, it turns to STARTING at once.

STARTING, RUNNING and RESTARTING turn to FAILED if a hook fails, or if a child *escalates*: passes
its own failure on to this actor. STOPPED is final.
"""

from __future__ import annotations

import enum


class State(enum.Enum):
    """The state of an actor. The value is shown as `ActorSnapshot.state`."""

    STARTING = "starting"  # the `started` hook has not returned yet
    RUNNING = "running"  # handles messages
    FAILED = "failed"  # waits for its supervisor's decision, or for the backoff before a restart
    RESTARTING = "restarting"  # between the old instance and the new one
    STOPPING = "stopping"  # waits for its children to end, then runs its `stopped` hook
    STOPPED = "stopped"  # has ended; references to it remain valid

    __hash__ = object.__hash__  # members are singletons, and Enum's own hash is slow


# States in which an actor accepts no messages and spawns no children.
ENDED = (State.STOPPING, State.STOPPED)

TRANSITIONS: dict[State, tuple[State, ...]] = {
    State.STARTING: (State.RESTARTING, State.RUNNING, State.FAILED, State.STOPPING),
    State.RUNNING: (State.STARTING, State.FAILED, State.RESTARTING, State.STOPPING),
    State.FAILED: (State.RUNNING, State.RESTARTING, State.STOPPING),
    State.RESTARTING: (State.RESTARTING, State.RUNNING, State.FAILED, State.STOPPING),
    State.STOPPING: (State.STOPPED,),
    State.STOPPED: (),
}
