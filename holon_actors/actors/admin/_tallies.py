"""Counts the recent events of one kind for each actor, however many the history has dropped."""

from dataclasses import dataclass, field
from typing import Any

RECENT_S = 300.0
_BUCKET_S = 5.0
_ACTORS_MAX = 200


@dataclass(slots=True)
class Tally:
    """The events of one actor. `text` is one line about the last that the history has kept."""

    text: str = ""
    last_at: float = 0.0
    has_stopped_actor: bool = False  # The last failure has led to no restart.
    counts: dict[int, int] = field(default_factory=dict)  # By the number of the bucket of time.


class Tallies:
    """The tallies of the actors with the latest events of a `kind`."""

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self.by_path: dict[str, Tally] = {}  # The actor with the latest event comes last.

    def count(self, path: str, now: float) -> Tally:
        """Count an event, and return the tally of its actor."""
        tally = self.by_path.pop(path) if path in self.by_path else Tally()
        self.by_path[path] = tally
        if len(self.by_path) > _ACTORS_MAX:
            del self.by_path[next(iter(self.by_path))]
        tally.last_at = now
        bucket = int(now // _BUCKET_S)
        if bucket not in tally.counts:
            tally.counts = _select_recent(tally.counts, now) | {bucket: 0}
        tally.counts[bucket] += 1
        return tally

    def describe(self, now: float) -> list[dict[str, Any]]:
        """Return the tallies with recent events, and those of failures that have stopped actors."""
        rows = []
        for path, tally in self.by_path.copy().items():
            times = sum(_select_recent(tally.counts, now).values())
            if times or tally.has_stopped_actor:
                row = {"kind": self._kind, "path": path, "times": times, "text": tally.text}
                age_s = now - tally.last_at
                rows.append(row | {"age_s": age_s, "has_stopped_actor": tally.has_stopped_actor})
        return rows


def _select_recent(counts: dict[int, int], now: float) -> dict[int, int]:
    first = (now - RECENT_S) // _BUCKET_S
    return {bucket: count for bucket, count in counts.items() if bucket >= first}
