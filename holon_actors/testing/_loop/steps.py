"""Records the steps of a run, and computes their fingerprint.

Two runs with the same fingerprint have executed the same callbacks in the same order at the same
virtual times.
"""

import hashlib
from typing import NamedTuple


class Step(NamedTuple):
    """An executed callback: virtual nanoseconds, `"run"` or `"timer"`, and the label of the
    callback.
    """

    time_ns: int
    kind: str
    label: str


class StepTrace:
    """Collects steps. Without `keep` only their fingerprint is computed, in constant memory."""

    def __init__(self, *, keep: bool = True) -> None:
        self.steps: list[Step] = []
        self._keep = keep
        self._hash = hashlib.sha256()

    def record(self, time_ns: int, kind: str, label: str) -> None:
        # The length makes the text unambiguous, whatever the labels contain.
        self._hash.update(f"{time_ns} {kind} {len(label)} {label}\n".encode())
        if self._keep:
            self.steps.append(Step(time_ns, kind, label))

    def fingerprint(self) -> str:
        """Return the hash of all steps, 64 hexadecimal digits."""
        return self._hash.hexdigest()
