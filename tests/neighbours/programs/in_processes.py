"""Uses a process actor and a worker process, which read the program's arguments."""

import math
import sys

from meters import Meter

from holon_actors import blocking, flow, handler


class Cleaner(Meter):
    @handler
    def list_options(self) -> list[str]:
        return sys.argv[1:]


@flow(isolation="process")
def list_options() -> list[str]:
    return sys.argv[1:]


with blocking.ActorSystem("app", ask_timeout=math.inf) as system, blocking.Engine() as engine:
    cleaner = system.spawn(Cleaner, dispatcher="process")
    print(
        cleaner.ask(Meter.add(7)),
        *cleaner.ask(Cleaner.list_options()),
        *engine.execute(list_options),
    )
