"""Tracks the proposals and reads that a follower has forwarded to its leader.

The shell expects exactly one reply to each request, but the leader's reply may never come. So a
forwarded request is rejected here when the leader changes, or after a timeout. The leader may have
appended a proposal all the same, so its rejection says that the outcome is unknown.

The *shell* is the code around this pure core that has the clock, the disk and the network. A *tick*
is the core's unit of time.
"""

import math

from holon_actors.distributed.consensus.core._outbox import Outbox
from holon_actors.distributed.consensus.core.effects import RequestRejected
from holon_actors.distributed.consensus.core.reasons import LOST_LEADERSHIP


class Forwarded:
    """Forwarded requests in order, each with the tick of forwarding.

    Invariants: `size` is the sum of the proposals' bytes, `count` the number of proposals and
    reads.
    """

    __slots__ = ("_proposals", "_reads", "count", "size")

    def __init__(self) -> None:
        # The tick and the size in bytes of each proposal, by request number.
        self._proposals: dict[int, tuple[int, int]] = {}
        self._reads: dict[int, int] = {}  # the tick of each read, by request number
        self.size = 0
        self.count = 0

    @property
    def reads(self) -> int:
        """The number of reads without a reply."""
        return len(self._reads)

    def add_proposal(self, request: int, size: int, tick: int) -> None:
        """Note that a proposal was forwarded."""
        self._proposals[request] = (tick, size)
        self.size += size
        self.count += 1

    def add_read(self, request: int, tick: int) -> None:
        """Note that a read was forwarded."""
        self._reads[request] = tick
        self.count += 1

    def end_proposal(self, request: int) -> bool:
        """Remove a proposal after a reply. Returns False if no such proposal was pending."""
        proposal = self._proposals.pop(request, None)
        if proposal is None:
            return False
        _, size = proposal
        self.size -= size
        self.count -= 1
        return True

    def end_read(self, request: int) -> bool:
        """Remove a read after a reply. Returns False if no such read was pending."""
        if self._reads.pop(request, None) is None:
            return False
        self.count -= 1
        return True

    def renew(self, tick: int) -> None:
        """Count the time of all requests from `tick`, as they or their replies are in transit."""
        self._proposals = {number: (tick, size) for number, (_, size) in self._proposals.items()}
        self._reads = dict.fromkeys(self._reads, tick)

    def expire(self, before: float, outbox: Outbox) -> None:
        """Reject requests forwarded before the tick `before`, as the replies must be lost."""
        for request in [number for number, (tick, _) in self._proposals.items() if tick < before]:
            self.end_proposal(request)
            outbox.reply(RequestRejected(request, LOST_LEADERSHIP, unknown=True))
        for request in [number for number, tick in self._reads.items() if tick < before]:
            self.end_read(request)
            outbox.reply(RequestRejected(request, LOST_LEADERSHIP))

    def lose(self, outbox: Outbox) -> None:
        """Reject all requests, as the leader has changed or is not known any more."""
        self.expire(math.inf, outbox)
