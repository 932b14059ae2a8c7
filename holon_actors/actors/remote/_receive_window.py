"""The receiving half of a session: puts DATA packets in order, drops duplicates, and decides when
to acknowledge.

Pure: times are arguments.
"""

from __future__ import annotations

from holon_actors.actors.remote.packets import Packet
from holon_actors.actors.remote.settings import LinkSettings

__all__ = ["ReceiveWindow"]

_SACK_BITS = 64
# In-order packets after which an acknowledgement is sent at once.
_ACK_EVERY = 8
# A packet of this size is acknowledged at once: a few of them fill the sender's window.
_ACK_BYTES = 512 * 1024


class ReceiveWindow:
    """The receive window of a session."""

    __slots__ = (
        "_ack_delay_s",
        "_early_bytes",
        "_settings",
        "_unacknowledged",
        "due",
        "early",
        "expected",
    )

    def __init__(self, settings: LinkSettings) -> None:
        self._settings = settings
        self._ack_delay_s = min(0.02, settings.heartbeat_s / 50)
        # Invariant: all keys are above `expected`, by less than the window.
        self.early: dict[int, Packet] = {}
        self._early_bytes = 0
        self._unacknowledged = 0
        self.expected = 1
        self.due: float | None = None  # when an acknowledgement must be sent at the latest

    def take(self, packet: Packet, now: float) -> list[Packet]:
        """Take in a DATA packet. Returns the packets that are now next in order, if any."""
        number = packet.number
        if number != self.expected:
            self._keep(packet)
            self.due = now  # tell the sender at once of the gap, or of the duplicate
            return []
        ready = [packet]
        self.expected += 1
        while self.early:
            follower = self.early.pop(self.expected, None)
            if follower is None:
                break
            self._early_bytes -= _size(follower)
            ready.append(follower)
            self.expected += 1
        self._unacknowledged += 1
        if (
            self.early
            or self._unacknowledged >= _ACK_EVERY
            or len(ready) > 1
            or (packet.buffers and _size(packet) >= _ACK_BYTES)
        ):
            self.due = now
        elif self.due is None:
            self.due = now + self._ack_delay_s
        return ready

    def _keep(self, packet: Packet) -> None:
        number, size = packet.number, _size(packet)
        if number < self.expected or number in self.early:
            return
        # A packet that does not fit is dropped: the sender repeats it.
        if number >= self.expected + self._settings.window_packets:
            return
        if self.early and self._early_bytes + size > self._settings.window_bytes:
            return
        self.early[number] = packet
        self._early_bytes += size

    @property
    def sack(self) -> int:
        """The numbers above `expected` that have arrived already, as a bit field."""
        bits = 0
        for number in self.early:
            place = number - self.expected - 1
            if place < _SACK_BITS:
                bits |= 1 << place
        return bits

    def ack_sent(self) -> None:
        """Note that an acknowledgement has been sent."""
        self.due = None
        self._unacknowledged = 0


def _size(packet: Packet) -> int:
    return len(packet.body) + sum(len(buffer) for buffer in packet.buffers)
