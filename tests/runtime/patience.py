"""Time limits for tests with real threads and processes, which cannot run on virtual time."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors.actors import ActorSystem

HOUR_S = 3600.0  # a limit that expires only when a test moves the clock


def raise_default_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a busy machine from timing out an ask, or from reporting a handler as slow."""
    defaults = ActorSystem.__init__.__kwdefaults__
    assert defaults is not None
    monkeypatch.setitem(defaults, "ask_timeout", 30.0)
    monkeypatch.setitem(defaults, "slow_handler", 30.0)


class LoopClock:
    """The real clock of the running loop, which a test can move forward. Create it before the
    engine, which keeps a reference to `loop.time`.
    """

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        real = loop.time
        self._skipped_s = 0.0
        loop.time = lambda: real() + self._skipped_s  # type: ignore[method-assign]

    def skip(self, seconds: float) -> None:
        """Move the clock forward. Timers that are due then run in the next loop iteration."""
        self._skipped_s += seconds
