"""Asks an actor from trio."""

import trio
from meters import Meter

from holon_actors import blocking

with blocking.ActorSystem("app", ask_timeout=30) as system:
    print(trio.run(trio.to_thread.run_sync, system.spawn(Meter).ask, Meter.add(1)))
