"""The envelopes between the home of an actor and its host.

Each is `[PLACED, kind, stay, ..., class id, payload]`, and goes only to a peer with the capability
PLACEMENT, which is the version of this format. Home numbers the stays of a session, and the
messages of each stay. Stay 0 is the link itself. The comments list the fields and, after a
semicolon, the value. An envelope for a stay that has ended is ignored.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import astuple
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from holon_transports import CodecError
from holon_transports.codec import Decoder, Encoder

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.supervision import (
    Backoff,
    OneForAll,
    OneForOne,
    RestForOne,
    Strategy,
)
from holon_actors.actors.remote.error_codec import describe, rebuild

if TYPE_CHECKING:
    from holon_actors.actors.remote.conversation import Conversation
    from holon_actors.actors.system import ActorSystem

# Orders, from home to the host.
QUERY: Final = 0  # name of a class. Reply: OFFER, and again when the class appears.
OPEN: Final = 1  # name of the class; an `Opening`. Reply: ACCEPTED or REFUSED.
START: Final = 2  # serial; the `packed_cause` of a restart, or None. Reply: DONE or FAILED.
TELL: Final = 3  # number, sender; the message
ASK: Final = 4  # number, sender; the message
RUN: Final = 5  # number of the first, sender; consecutive tells of one class
FORGET: Final = 6  # number of an ask whose caller no longer waits
NOTICE: Final = 7  # address of a watched actor that has ended, reason
DRAIN: Final = 8  # stop behind the messages so far
RESUME: Final = 9
RETIRE: Final = 10  # serial; the `packed_cause`. Reply: DONE.
STOP: Final = 11  # reply: ENDED; with the value True, unread messages are RETURNed
KILL: Final = 12  # reply: ENDED
EXPIRE: Final = 13  # the time for the stop or the restart is over
RELEASE: Final = 14  # stop, as home has forgotten the stay

# Reports, from the host to home.
FIRST_REPORT: Final = 32
OFFER: Final = 32  # name of a class, its module on the host or None if it is missing; the labels
LEAVING: Final = 33  # the host shuts down
ACCEPTED: Final = 34
REFUSED: Final = 35  # ; the error, or None if the host is no longer eligible
DONE: Final = 36  # serial, whether the children of a `Supervisor` still start
CHILDREN_READY: Final = 37  # serial
FAILED_AT: Final = 38  # ; the message that the next FAILED is about
# Serial of the START, or 0 if the instance ends anyway; whether an instance is left, and whether
# it has abandoned code; the error.
FAILED: Final = 39
PROGRESS: Final = 40  # whether a handler was slow, whether pipes run; [handled, stashed] numbers
REPLY: Final = 41  # number, whether a handler was slow; the value. The message is handled.
REJECT: Final = 42  # as REPLY; the error
UNREADABLE: Final = 43  # number; the error
WATCH: Final = 44  # address
UNWATCH: Final = 45  # address
RETURN: Final = 46  # sender; an unread message from the host itself, which shuts down
STOPPING: Final = 47  # whether it was killed. The guest stops without an order.
ENDED: Final = 48  # the messages that are not reported as handled are unread

MOVE: Final = "shutdown"  # the reason in the `ActorStopped` that the hooks get for a move

_STRATEGIES: Final = {cls.__name__: cls for cls in (OneForOne, OneForAll, RestForOne)}


class Opening(NamedTuple):
    """What a host needs to make a guest. It is sent as a list."""

    ref: ActorRef[Any]
    parent: ActorRef[Any]
    arguments: list[Any]  # see `packed_arguments`
    dispatcher: str
    supervision: list[Any]  # see `packed_strategy`
    shutdown_s: float
    stash_capacity: int | None
    watched: list[str]  # the addresses that earlier instances have watched


def packed_arguments(system: ActorSystem, args: Sequence[Any], kwargs: dict[str, Any]) -> list[Any]:
    """Return the arguments of a constructor as a frame and its buffers, so that each host gets them
    as they were at the spawn. Raises `CodecError`.
    """
    if not args and not kwargs:
        return []
    node = system._remote
    encoder = Encoder(node.limits, reference=(ActorRef, node.addresses.text_of))
    return [encoder.pack((), [list(args), kwargs]), *encoder.buffers]


def unpacked_arguments(
    conversation: Conversation, packed: list[Any]
) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Undo `packed_arguments`. Raises `CodecError`."""
    if not packed:
        return (), {}
    frame, *buffers = packed
    decoder = Decoder(conversation.decoder.limits, resolve=conversation.node.addresses.resolve)
    [(class_id, payload)] = decoder.items(frame)
    args, kwargs = decoder.value(class_id, payload, buffers)
    return tuple(args), kwargs


def packed_cause(error: BaseException, ref: ActorRef[Any]) -> Any:
    """Return the error for which an actor restarts. That of a move is short, as a host may hand
    back thousands of actors within its timeout.
    """
    is_move = type(error) is ActorStopped and (error.reason, error.address) == (MOVE, ref.address)
    return MOVE if is_move else describe(error)


def unpacked_cause(packed: Any, ref: ActorRef[Any]) -> BaseException:
    """Undo `packed_cause`."""
    return ActorStopped(ref.address, MOVE) if packed == MOVE else rebuild(packed)


def packed_strategy(strategy: Strategy) -> list[Any]:
    """Return a strategy as plain values. Raises `CodecError` if it has code of its own."""
    name = type(strategy).__name__
    if _STRATEGIES.get(name) is not type(strategy):
        raise CodecError(f"supervision={name}(...): a class of your own cannot be sent to a host")
    if strategy.decide is not OneForOne().decide:
        raise CodecError(
            f"supervision={name}(decide=...): a function cannot be sent to a host; spawn a"
            " @remotable subclass of Supervisor that sets the strategy in its constructor"
        )
    backoff = None if strategy.backoff is None else list(astuple(strategy.backoff))
    return [name, strategy.max_restarts, strategy.window, backoff]


def unpacked_strategy(packed: list[Any]) -> Strategy:
    """Undo `packed_strategy`."""
    name, max_restarts, window, backoff = packed
    return _STRATEGIES[name](max_restarts, window, None if backoff is None else Backoff(*backoff))
