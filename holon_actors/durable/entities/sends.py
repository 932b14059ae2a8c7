"""Remembers to which entities an engine has sent messages, so that later asks wait for those."""

from __future__ import annotations

import threading
from contextvars import ContextVar

from holon_actors.durable.rows import Name

__all__ = ["RecentSends"]

_REMEMBERED = 10_000
_ENGINES_REMEMBERED = 8  # for one task

# Those of the engines through which the current task has sent.
_used: ContextVar[tuple[RecentSends, ...]] = ContextVar("holon_entity_sends", default=())


class RecentSends:
    """Only an ask that follows a send has to check the inbox, which costs a read."""

    def __init__(self) -> None:
        # The number of the last send, or None once an ask has followed it.
        self._last: dict[Name, int | None] = {}
        self._count = 0
        self._forgotten: int | None = None  # stands for the last send to all other entities
        self._lock = threading.Lock()

    def note(self, name: Name) -> None:
        """Note a send."""
        if self not in (used := _used.get()):
            _used.set((self, *used)[:_ENGINES_REMEMBERED])
        with self._lock:
            self._count += 1
            self._remember(name, self._count)

    def _remember(self, name: Name, mark: int | None) -> None:
        if len(self._last) >= _REMEMBERED and name not in self._last:
            self._forgotten = self._count
            self._last.clear()
        self._last[name] = mark

    def mark(self, name: Name) -> int | None:
        """Return None if an ask need not check the inbox, and else a mark for `handled`."""
        return self._last.get(name, self._forgotten)

    def by_others(self, name: Name) -> bool:
        """Return whether the current task may have sent to an entity through another engine."""
        used = _used.get()
        return bool(used) and any(each is not self and each.mark(name) is not None for each in used)

    def handled(self, name: Name, mark: int) -> None:
        """Note that an ask with this mark has got its reply."""
        with self._lock:
            if self.mark(name) != mark:
                return
            if self._forgotten is None:
                del self._last[name]
            else:
                self._remember(name, None)
