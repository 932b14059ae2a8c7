"""The states of an actor, the phases of a restart, and the table of their legal transitions.

                    +---------------------------+
                    v                           |
    STARTING -> RUNNING -> FAILED -> RESTARTING-+
        |          |          |          |
        +----------+----------+----------+--> STOPPING -> STOPPED

An actor is RUNNING when it is made. If it has a `started` hook, it turns to STARTING at once.

STARTING, RUNNING and RESTARTING turn to FAILED if a hook fails, or if a child *escalates*: passes
its own failure on to this actor. STOPPED is final.

The phase is independent of the state. For example, a sibling's failure makes an actor RETIRING
while it is still RUNNING its last message. Only `Lifecycle` changes either.
"""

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


class Phase(enum.Enum):
    """How far a restart has come with the old instance."""

    ACTIVE = "active"  # No restart has begun to end the instance.
    RETIRING = "retiring"  # The cell waits for the handler, the `restarting` hook or the children.
    RETIRED = "retired"  # There is no instance, and the next one has not been started yet.


# A global name is quicker to find than a member of an Enum, so a start and a stop use these.
RUNNING = State.RUNNING
STARTING = State.STARTING
STOPPING = State.STOPPING
HAS_STOPPED = State.STOPPED
ACTIVE = Phase.ACTIVE

# States in which an actor accepts no messages and spawns no children.
ENDED = (State.STOPPING, State.STOPPED)

TRANSITIONS: dict[State | Phase, tuple[State | Phase, ...]] = {
    State.STARTING: (State.RESTARTING, State.RUNNING, State.FAILED, State.STOPPING),
    State.RUNNING: (State.STARTING, State.FAILED, State.RESTARTING, State.STOPPING),
    State.FAILED: (State.RUNNING, State.RESTARTING, State.STOPPING),
    State.RESTARTING: (State.RESTARTING, State.RUNNING, State.FAILED, State.STOPPING),
    State.STOPPING: (State.STOPPED,),
    State.STOPPED: (),
    Phase.ACTIVE: (Phase.RETIRING, Phase.RETIRED),  # A deferred actor has no instance to retire.
    Phase.RETIRING: (Phase.RETIRED,),
    Phase.RETIRED: (Phase.ACTIVE,),
}
