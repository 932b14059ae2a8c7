"""Decides when a host marks the entry of another host, and when it removes that entry.

Only the wait between a mark and the removal is needed for safety: see `roster`. All else here keeps
a takeover quick, and spares a live host its removal.
"""

import math
from dataclasses import replace
from typing import Literal, NamedTuple, TypeAlias

from holon_actors.actors.keyed.core.entries import Change, Listed

# What is wrong with a host. `TROUBLES` describes each.
Trouble: TypeAlias = Literal["ended", "refusing", "copied", "silent", "mute", "no-store"]

# Each text completes the sentence "A host was taken over, because".
TROUBLES: dict[Trouble, str] = {
    "ended": "its process has ended",
    "refusing": "its address refuses connections, or has another process",
    "copied": "it belongs to another store, of which this one is a copy",
    "silent": "it could not be reached",
    "mute": "it ran, but did not respond",
    "no-store": "it alone could not use the store",
}

_CLOCK_MARGIN = 1.1  # The clock of one host may be this much faster than that of another.


class _Waits(NamedTuple):
    mark_beats: float  # The entry is marked after so many heartbeats.
    spare_beats: float  # The host gets so many to clear the mark, beyond its lease.


_WAITS: dict[Trouble, _Waits] = {
    "refusing": _Waits(0, 0),
    "copied": _Waits(0, 0),
    "silent": _Waits(0.25, 0.85),
    "mute": _Waits(15, 0.85),
    "no-store": _Waits(15, 0.85),
}
# A host that has cleared a mark is alive, whatever its address does.
_WAITS_IF_ALIVE = _Waits(3, 15)


class Suspicion:
    """What one host knows of another that is not well."""

    def __init__(self, trouble: Trouble, now: float) -> None:
        self.trouble = trouble
        self.since = now
        self._mark_version = 0  # The version of the entry, while that has a mark.
        self._marked_at = math.inf  # The store had that version before this time.
        self._replaced_version = 0  # A mark of this host has replaced that version.
        self._cleared_at = -math.inf

    @property
    def is_missed(self) -> bool:
        """True if the host is alive, and has no link."""
        return self._cleared_at > -math.inf and self.trouble not in ("ended", "no-store")

    def follow(self, trouble: Trouble, listed: Listed, now: float) -> None:
        """Note the present trouble, and the entry as of a read that has ended."""
        if (trouble == "no-store") != (self.trouble == "no-store"):
            self.since = now
        self.trouble = trouble
        if listed.version in (self._mark_version, self._replaced_version):
            return
        is_marked = listed.entry.is_marked
        if self._mark_version or (self._replaced_version and not is_marked):
            self._cleared_at = now
        self._replaced_version = 0
        self._mark_version = listed.version if is_marked else 0
        self._marked_at = now

    def note_own_mark(self, change: Change) -> None:
        """Note that the store has applied a mark, which may be cleared before a read shows it."""
        self._replaced_version = change.expected_version

    def plan(self, listed: Listed, calm_until: float) -> tuple[float, Change]:
        """Return the next change of the entry, with the time from which it is allowed.

        Until `calm_until`, no silence counts as a death.
        """
        entry = listed.entry
        removal = Change(entry.number, listed.version, None)
        if self.trouble == "ended":
            return -math.inf, removal  # A process that has provably ended has no lease.
        waits = _WAITS[self.trouble]
        if self._cleared_at > -math.inf:
            waits = _Waits(*map(max, waits, _WAITS_IF_ALIVE))
        if listed.version != self._mark_version:
            mark = Change(entry.number, listed.version, replace(entry, is_marked=True))
            return max(self.since, self._cleared_at) + waits.mark_beats * entry.heartbeat_s, mark
        lease_ends_at = self._marked_at + _CLOCK_MARGIN * entry.lease_s
        if not waits.spare_beats:
            return lease_ends_at, removal
        return max(lease_ends_at + waits.spare_beats * entry.heartbeat_s, calm_until), removal
