"""A lost packet does not stop later arrivals, even if they are for another node."""

from __future__ import annotations

from contextvars import copy_context
from types import SimpleNamespace
from typing import Any

from holon_actors.testing._network.routes import LinkRoute


class OneAfterTheOther:
    """A link whose packets are all due at the same time."""

    from_, to, half_empty = "a", "b", False

    def __init__(self, *packets: str) -> None:
        self.packets = list(packets)

    @property
    def due_ns(self) -> int | None:
        return 5 if self.packets else None

    @property
    def next(self) -> str:
        return self.packets[0]

    def lose(self, wanted: Any) -> int:
        kept = [packet for packet in self.packets if not wanted(packet)]
        lost, self.packets = len(self.packets) - len(kept), kept
        return lost


class Clock:
    """Records the contexts of the timers that are set."""

    def __init__(self) -> None:
        self.neutral = copy_context()
        self.armed: dict[int, Any] = {}

    def call_at_ns(self, due_ns: int, callback: Any, *args: Any, context: Any) -> Any:
        self.armed[len(self.armed)] = context
        return SimpleNamespace(cancel=lambda: None)


def test_the_next_packet_gets_its_own_timer_when_that_of_a_crashed_node_is_lost() -> None:
    crashed = SimpleNamespace(context=copy_context())
    living = SimpleNamespace(context=copy_context())
    clock = Clock()
    receivers: dict[str, Any] = {"first": crashed, "second": living}
    link: Any = OneAfterTheOther("first", "second")
    timing: Any = clock
    route = LinkRoute(link, timing, lambda *_: False, receivers.__getitem__, lambda *_: None)
    route.arm()
    route.lose("crash", receiver=crashed)
    assert list(clock.armed.values()) == [crashed.context, living.context]
