"""The kinds of items that two processes exchange, as numbers on the pipe.

An item is a value of the codec, `[kind, ..., class id, payload]`. Actors are named by their
addresses, written out; None stands for no actor. The kinds of the first group are sent in both
directions, between actors. The others concern the one actor that lives in the process.
"""

from __future__ import annotations

from typing import Final

# Between actors, in both directions.
TELL: Final = 0  # target, sender; the message
ASK: Final = 1  # target, sender, number, seconds or None; the message
SEND: Final = 2  # target, sender, number; the message. Acknowledged once the mailbox accepts it
ANSWER: Final = 3  # number; the value
FAILURE: Final = 4  # number; the error, pickled
STOP: Final = 5  # target; whether to end only after the unread messages
KILL: Final = 6  # target
WATCH: Final = 7  # target, watch; or 0 for the actor itself
UNWATCH: Final = 8  # watch; or 0 and target
ENDED: Final = 9  # watch, reason
TELL_EVENT: Final = 10  # target, sender; an event, by `event_codec`

# To the process, about its actor. The first message, before all items, is the pickled start
# settings.
START: Final = 21  # the error that caused the restart, pickled, or None
HANDLE: Final = 22  # number, sender, whether it is an ask; the message. DONE follows, and ANSWER
NOTICE: Final = 23  # number, target, reason: a Terminated signal, handled like a message
RESUME: Final = 24  # resume the instance as it is
RETIRE: Final = 25  # the error; end the instance, as a new one will replace it
FINISH: Final = 26  # stop the actor in an orderly way
CANCEL: Final = 27  # stop the actor, and cancel its handler
INTERRUPT: Final = 28  # cancel its handler, and keep the actor. DONE follows
LOG_LEVELS: Final = 29  # the levels of the loggers, pickled
HANDLE_PACKED: Final = 30  # as HANDLE, for a signal or event, by `event_codec`. It is no ask
EVENT: Final = 31  # an event that SUBSCRIBE has asked for, by `event_codec`

# From the process, about its actor.
READY: Final = 40  # the actor was built and has started; whether its children are ready too
CHILDREN_READY: Final = 55  # the children of a `Supervisor` have become ready
DONE: Final = 41  # number; None, or the error of its handler, pickled
STASH: Final = 44  # number
UNSTASH: Final = 45
FAILED: Final = 46  # an error that no message has caused, pickled; whether the actor was built
STOPPING: Final = 47  # the actor stops by its own doing
GONE: Final = 48  # the actor has ended; the error of its last hook, pickled, or None
DEAD_LETTER: Final = 49  # sender, recipient, reason; the message
CALL: Final = 51  # number, name; the arguments of a call of the system, pickled
OWN_ENDED: Final = 53  # target, reason: it watches an actor of its process. NOTICE follows in turn
SUBSCRIBE: Final = 52  # the event classes to send, pickled
LOGGED: Final = 50  # log records were sent, over their own socket, before the next item
PIPES: Final = 56  # whether work of `pipe_to_self` is running
OWN: Final = 54  # the number of a periodic timer, or 0; the message of a timer or pipe of the actor
BELOW: Final = 57  # the path of an actor in the process; its uid, or None once it has stopped

# The name of the process's own `Admin`, below its actor. No child can have it.
ADMIN_OF_PROCESS: Final = "admin~0"
