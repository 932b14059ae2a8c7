"""Creates a blocking system "before" or "within" `QtAsyncio.run`."""

import asyncio
import sys

from meters import Meter
from PySide6 import QtAsyncio
from PySide6.QtCore import QCoreApplication

from holon_actors import HolonError, blocking


async def add(meter):
    print(await asyncio.wrap_future(meter.ask_future(Meter.add(1))))


async def start_late():
    try:
        blocking.ActorSystem("late").spawn(Meter)
    except HolonError as error:
        print(error)


app = QCoreApplication([])
if sys.argv[1] == "before":
    with blocking.ActorSystem("early", ask_timeout=30) as system:
        QtAsyncio.run(add(system.spawn(Meter)), keep_running=False)
else:
    QtAsyncio.run(start_late(), keep_running=False)
