"""The actor that hosts run for `holon_hosts`."""

import os
from typing import Any

from benchmarks.workers._tasks import busy
from holon_actors import Actor, remotable


@remotable
class Worker(Actor):
    """Returns bytes as they are, works for a millisecond on a number, and returns its process id
    for None.
    """

    def receive(self, message: Any, sender: Any) -> Any:
        if type(message) is bytes:
            return message
        return os.getpid() if message is None else busy(message)
