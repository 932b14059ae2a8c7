"""The channel to a peer that connected to this node: an identity at the listener's ROUTER
socket.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from holon_transports.transport import Frames

if TYPE_CHECKING:
    from holon_transports.zeromq._listener import Listener

__all__ = ["AcceptedChannel"]


class AcceptedChannel:
    """A connection that the peer opened.

    A ROUTER does not report when a peer has room again. So the channel keeps the first send that
    finds no room, and refuses further sends until the kept frames have been sent.
    """

    copies_frames = True  # received frames share no memory with the sender

    __slots__ = (
        "_listener",
        "active",
        "active_at",
        "connected",
        "descriptor",
        "identity",
        "name",
        "pending",
        "refused",
        "user",
    )

    def __init__(
        self, listener: Listener, identity: bytes, name: str, user: str | None, now: float
    ) -> None:
        self.name = name
        self.user = user
        self.identity = identity
        self.descriptor = 0  # of the connection that last delivered a frame, which may have ended
        self.connected = True  # as far as is known
        self.active = True  # since `active_at`; the listener's housekeeping updates both
        self.active_at = now  # on the clock of the loop
        self.pending: Frames | None = None
        self.refused = False
        self._listener: Listener | None = listener

    def send(self, frames: Frames) -> bool:
        if self._listener is None:
            return True
        if self.pending is not None:
            self.refused = True
            return False
        if not self._listener.send(self.identity, frames):
            self.pending = frames
            self._listener.wait_room(self)
        return True

    def quiet_s(self) -> float:
        return math.inf if self._listener is None else self._listener.quiet_s(self)

    def close(self) -> None:
        listener, self._listener = self._listener, None
        self.pending = None
        if listener is not None:
            listener.forget(self)
