"""Connects a link to the event loop: a timer for the next arrival, and the delivery to the
receiver.

A *link* (`links.py`) holds what one simulated node has sent to another, and knows when it arrives.
A *packet* is the frames of one send.

Each callback of the loop delivers one packet, so that the scheduler can run any other callback
between two deliveries. The timer runs in the context of the receiving node. A paused node therefore
receives nothing until it is resumed, and a crashed node never does. The capacity of the link bounds
the frames that wait for a node.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from dataclasses import dataclass, field

from holon_actors.testing._choices.chance import S
from holon_actors.testing._loop.timing import Timing
from holon_actors.testing._network.links import SimLink
from holon_actors.testing._network.transport import (
    SimChannel,
    SimConnection,
    SimPacket,
    SimTransport,
)

Report = Callable[[str, str, str, str], None]


@dataclass(eq=False, repr=False)
class LinkRoute:
    """The link from one node to another, with its timer.

    `blocked` returns True if two nodes are cut off, `receiver` returns the transport that gets a
    packet, or None. `report` is called with kind, sending node, receiving node and reason for each
    loss.
    """

    link: SimLink[SimPacket]
    _timing: Timing
    _blocked: Callable[[str, str], bool]
    _receiver: Callable[[SimPacket], SimTransport | None]
    _report: Report
    _timer: asyncio.TimerHandle | None = None
    _timer_ns: int = 0
    reset_ns: int = -1  # when the connection last broke
    # Channels that wait for capacity, in order.
    _refused: dict[SimChannel, None] = field(default_factory=dict)

    def send(self, channel: SimChannel, packet: SimPacket) -> bool:
        link = self.link
        if self._blocked(link.from_, link.to):
            link.count_cut_off()
            self._lost("cut off")
            return True
        size = sum(map(len, packet.frames))
        dropped = link.dropped
        if not link.offer(self._timing.now_ns, size, packet):
            self._refused[channel] = None
            return False
        if link.dropped > dropped:
            self._lost("loss")
        else:
            self.arm()
        return True

    def arm(self) -> None:
        """Set the timer to the time of the next arrival."""
        due_ns = self.link.due_ns
        if self._timer is not None:
            if due_ns == self._timer_ns:
                return
            self._disarm()
        if due_ns is not None:
            context = self._context(self._receiver(self.link.next))
            self._timer = self._timing.call_at_ns(due_ns, self._arrive, context, context=context)
            self._timer_ns = due_ns

    def _disarm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _context(self, transport: SimTransport | None) -> Context:
        return self._timing.neutral if transport is None else transport.context

    def _arrive(self, context: Context) -> None:
        """Deliver or drop the next packet. `context` is the one in which the timer was set."""
        self._timer = None
        link = self.link
        if not link.arriving(self._timing.now_ns):
            self.arm()
            return
        transport = self._receiver(link.next)
        if self._context(transport) is not context:
            self.arm()  # the node has restarted, and its new transport has a new context
            return
        cut_off = self._blocked(link.from_, link.to)
        packet = link.take(delivered=not cut_off and transport is not None)
        self.arm()
        self._signal_capacity()
        if cut_off or transport is None:
            reason = "cut off" if cut_off else "nobody listens"
            self._lost(reason)
        else:
            _hand_over(transport, packet, self._timing.now_ns)

    @property
    def passable(self) -> bool:
        """True if frames can arrive: the link is not cut or held, and does not lose everything."""
        link = self.link
        is_held = link.held_until_ns > self._timing.now_ns
        return not (is_held or link.profile.loss == 1 or self._blocked(link.from_, link.to))

    def arriving_bytes(self, connection: SimConnection) -> int:
        """Return how much of the next packet has arrived, if it belongs to `connection`."""
        link = self.link
        due_ns = link.due_ns
        bandwidth = link.profile.bandwidth
        if due_ns is None or bandwidth is None or not self.passable:
            return 0
        if link.next.connection is not connection:
            return 0
        missing_bytes = round(max(0, due_ns - self._timing.now_ns) * bandwidth / S)
        return max(0, sum(map(len, link.next.frames)) - missing_bytes)

    def lose(self, reason: str, receiver: SimTransport | None = None) -> None:
        """Drop the packets on their way to `receiver`, or without `receiver` all packets."""
        lost = self.link.lose(lambda packet: receiver is None or self._receiver(packet) is receiver)
        self._disarm()  # the context of the timer may belong to a node that has just crashed
        self.arm()
        self._signal_capacity()
        for _ in range(lost):
            self._lost(reason)

    def _signal_capacity(self) -> None:
        """Tell the channels that found the link full to send again, once it is half empty."""
        if self._refused and self.link.half_empty:
            rejected, self._refused = self._refused, {}
            for channel in rejected:
                self._timing.soon(_drained, channel, context=channel.transport.context)

    def _lost(self, reason: str) -> None:
        self._report("dropped", self.link.from_, self.link.to, reason)


def _hand_over(transport: SimTransport, packet: SimPacket, now_ns: int) -> None:
    connection = packet.connection
    channel = transport.accepting(connection) if packet.from_dialler else connection.dialled
    channel.received_ns = now_ns
    channel.delivered_bytes += sum(map(len, packet.frames))
    transport.receiver.received(channel, list(packet.frames))


def _drained(channel: SimChannel) -> None:
    if not channel.closed and channel.transport.alive:
        channel.transport.receiver.drained(channel)
