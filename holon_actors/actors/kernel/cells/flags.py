"""The blocking flags of a cell. While any is set, a turn may not simply handle the next message."""

from __future__ import annotations

BUSY = 1  # a handler or hook is waiting, or a thread is running the actor's code
SIGNALS = 2  # kernel signals are waiting, and are handled before messages
CONTROL = 4  # a lifecycle step is due
PAUSED = 8  # the actor is not RUNNING and handles no messages
ELSEWHERE = 16  # always set for an actor whose messages are not handled on the event loop
HELD = 32  # an attached client has paused the actor, see `holding`
WAITING = 64  # the actor waits for its turn in an ordered start or restart, see `ordering`

CLOSED = PAUSED | HELD | WAITING

# Exceptions that end the program when a handler raises them, after its actor has been dealt with.
EXITS = (SystemExit, KeyboardInterrupt)

# The number of messages that one actor may handle before the others get a turn.
BATCH = 64
