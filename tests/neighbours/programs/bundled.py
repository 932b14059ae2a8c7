"""A program for PyInstaller. Each copy of it adds a line to the file `starts`."""

import sys
from pathlib import Path

from meters import Meter

from holon_actors import HolonError, blocking, flow

starts = Path(sys.executable).with_name("starts")
with starts.open("a") as file:
    file.write("start\n")
start_count = len(starts.read_text().splitlines())
if start_count > 5:
    sys.exit("the copies start further copies")

outcomes = []
with blocking.ActorSystem("app", ask_timeout=120) as system, blocking.Engine() as engine:
    for place in ("thread", "process", "process"):
        try:
            outcomes.append(system.spawn(Meter, dispatcher=place).ask(Meter.add(1)))
        except HolonError as error:
            outcomes.append(error)
        try:
            outcomes.append(engine.execute(flow(abs), -2, isolation=place))
        except HolonError as error:
            outcomes.append(error)
if start_count == 1:
    print(*map(repr, outcomes), sep="\n")
