"""The reasons of dead letters. `DeadLetter` in `events.py` explains each of them to users. The
places that make such dead letters use these constants.

The first three also report in `Terminated`, `ActorTerminated` and `ActorStopped` how an actor
ended.
"""

from typing import Final

# The metrics have a series for each of these.
__all__ = [
    "CALLER_LEFT",
    "CODEC",
    "FAILED",
    "FORKED",
    "KILLED",
    "LINK_FULL",
    "MAILBOX_FULL",
    "NODE_LOST",
    "NOT_FOUND",
    "STOPPED",
    "UNHANDLED",
    "UNREACHABLE",
]

# The actor had ended, in this way:
STOPPED: Final = "stopped"
FAILED: Final = "failed"
KILLED: Final = "killed"

# There is no such actor, or its node is gone:
NOT_FOUND: Final = "not-found"
UNREACHABLE: Final = "unreachable"
NODE_LOST: Final = "node-lost"

# The actor lives in the process that this one was forked from:
FORKED: Final = "forked"

# The message was not accepted:
MAILBOX_FULL: Final = "mailbox-full"
LINK_FULL: Final = "link-full"
CODEC: Final = "codec"
UNHANDLED: Final = "unhandled"
CALLER_LEFT: Final = "caller-left"


class Undone(Exception):
    """The cause of a restart that is no failure, and that is neither counted nor published."""

    def __str__(self) -> str:
        return "its changes are undone, as its transaction has not been committed"
