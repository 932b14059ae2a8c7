"""Sends the date to a process for each argument: a day to freeze, or "now"."""

import datetime as dt
import sys
from contextlib import nullcontext

from freezegun import freeze_time

from holon_actors import Actor, blocking


class Calendar(Actor):
    def receive(self, message, sender):
        return [moment.isoformat() for moment in message]


for day in sys.argv[1:]:
    with (
        nullcontext() if day == "now" else freeze_time(day, real_asyncio=True),
        blocking.ActorSystem("dates", ask_timeout=60) as system,
    ):
        now = dt.datetime.now(dt.UTC)
        print(*system.spawn(Calendar, dispatcher="process").ask([now.date(), now]))
