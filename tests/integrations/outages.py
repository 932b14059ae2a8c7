"""How long tests keep a server away, and how a consumer shows that."""

from __future__ import annotations

import re

from holon_actors.integrations.consuming.consumer import Consumer
from tests.support.soak import SOAK
from tests.support.waiting import until

__all__ = ["OUTAGE_S", "silent_s", "wait_out_outage"]

OUTAGE_S = 75.0 if SOAK > 1 else 2.0  # the long one has a look for progress after a full minute


def silent_s(consumer: Consumer) -> float:
    """Return for how long the broker has not answered, by the metrics."""
    (found,) = re.findall(
        r"^holon_consumer_silent_seconds\{.*\} (\S+)$", consumer.metrics(), re.MULTILINE
    )
    return float(found)


async def wait_out_outage(consumer: Consumer) -> None:
    """Wait until the silence of a server that was just killed has grown by `OUTAGE_S`."""
    least = silent_s(consumer) + OUTAGE_S
    await until(lambda: silent_s(consumer) > least, OUTAGE_S + 30.0)
