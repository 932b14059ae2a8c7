"""Small Holon actors that stand in for an address to which Thespian actors send messages.

Thespian actors only ever send to addresses. So the caller of an `ask`, and the program outside the
actors, each need an actor that receives for them.
"""

from queue import SimpleQueue
from typing import Any

from holon_actors.actors import Actor, ActorRef, DeferredReply
from holon_actors.compat.thespian.messages import PoisonMessage, is_internal


class Asker(Actor):
    """Stands for the caller of `ref.ask`. The first message to this actor is the reply."""

    def __init__(self, reply: DeferredReply) -> None:
        self._reply = reply

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        if isinstance(message, PoisonMessage) and message.error is not None:
            self._reply.fail(message.error)
        else:
            self._reply.send(message)
        self.stop()


class Forwarder(Actor):
    """Passes all messages on to another actor."""

    def __init__(self, target: ActorRef[Any]) -> None:
        self.target = target

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        self.target.tell(message, sender)


class External(Actor):
    """Stands for the program outside of the actors: gathers the messages for `listen`."""

    def __init__(self, inbox: SimpleQueue[Any]) -> None:
        self._inbox = inbox

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        if not is_internal(message):
            self._inbox.put(message)
