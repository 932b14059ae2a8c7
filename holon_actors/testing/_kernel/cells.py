"""The actors of a simulation: cells of the kernel that also record their messages and pending
asks.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel._cell import Cell
from holon_actors.actors.kernel.envelopes import Envelope
from holon_actors.actors.kernel.ref import ActorRef

if TYPE_CHECKING:
    from holon_actors.testing._kernel.platform import SimPlatform

__all__ = ["SimCell"]


class SimCell(Cell):
    """An actor of a simulated system."""

    __slots__ = ("_platform", "_recorder")

    def __init__(self, system: Any, *args: Any) -> None:
        super().__init__(system, *args)
        self._platform: SimPlatform = system._platform
        self._recorder = recorder = self._platform.recorder
        recorder.append((recorder.now_ns, "spawned", recorder.current, self, None))

    def tell(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        recorder = self._recorder
        recorder.append((recorder.now_ns, "sent", sender or recorder.current, self, message))
        super().tell(message, sender)

    def _post(self, envelope: Envelope) -> None:
        recorder = self._recorder
        asker = envelope[1] or recorder.current
        recorder.append((recorder.now_ns, "asked", asker, self, envelope[0]))
        self._platform.waits.begin(asker, self, envelope)
        super()._post(envelope)
