"""Detects a session that makes no progress. Time in which its broker is unreachable does not count.

A *session* is a consumer's connection to its broker. A client library that hangs and a broker that
is unreachable look the same to the session: it gets no response. To tell them apart, this module
*probes* the broker over a new connection. Replacing the session can help only if the probe
succeeds.
"""

import asyncio
import logging
from collections.abc import Callable

from holon_actors.integrations.consuming.session import Session
from holon_actors.integrations.consuming.source import Source

LOOK_S = 5.0  # the interval between two checks of the progress
# Probing starts after this long without progress. A shorter time would mean more connections to a
# broker that is only slow.
PROBE_AFTER_S = 10.0
PROBE_S = 10.0  # the time limit of a probe
# A session is stuck after this long without progress, if the broker responds to probes.
STUCK_S = 60.0

_logger = logging.getLogger("holon_actors")


class Stall:
    """Measures how long a session has made no progress.

    A session stalls if no poll succeeds, or if it is *starved*: it has nothing to do, and its polls
    do not bring the messages that wait at the broker.
    """

    def __init__(self, now: float) -> None:
        self._last_not_starved = now
        self._last_unreachable = now

    def seconds(
        self, now: float, *, last_read: float, last_message: float, is_starved: bool
    ) -> float:
        """Record a check of a session, and return how long its stall has lasted."""
        if not is_starved:
            self._last_not_starved = now
        # Progress needs both a successful poll, and either a message or a moment without starving.
        # So it is as old as the older of those two.
        progress_at = min(last_read, max(last_message, self._last_not_starved))
        return now - max(progress_at, self._last_unreachable)

    def note_unreachable(self, now: float) -> None:
        """Note that the broker was unreachable. The time without progress starts again."""
        self._last_unreachable = now


async def wait_until_stuck(session: Session, clock: Callable[[], float]) -> None:
    """Return once a session has made no progress for `STUCK_S`, though its broker responds."""
    stall = Stall(clock())

    def stalled_s() -> float:
        return stall.seconds(
            clock(),
            last_read=session.last_read,
            last_message=session.last_message,
            is_starved=session.is_starved,
        )

    while True:
        await asyncio.sleep(LOOK_S)
        # The session expects a pause, as in a rebalance. That time does not count either.
        if clock() < session.pauses_until:
            stall.note_unreachable(clock())
            continue
        before_s = stalled_s()
        if before_s < min(PROBE_AFTER_S, STUCK_S):
            continue
        if not await _responds(session.source):
            stall.note_unreachable(clock())
        elif min(before_s, stalled_s()) >= STUCK_S:
            # The session may have made progress during the probe.
            return


async def _responds(source: Source) -> bool:
    try:
        async with asyncio.timeout(PROBE_S):
            await source.probe()
    except Exception as error:  # noqa: BLE001  # A new session would meet the same error.
        _logger.warning("%s: a new connection to the broker also failed: %r", source.name, error)
        return False
    return True
