"""The actor with which `holon doctor` checks that process actors start."""

import os
from typing import Any

from holon_actors.actors import Actor, ActorRef


class ProcessProbe(Actor):
    """Replies to any message with the id of its process."""

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> int:
        """Return the process id."""
        return os.getpid()
