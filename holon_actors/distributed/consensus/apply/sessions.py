"""The sessions of clients, which keep a repeated command from being applied twice (thesis, 6.3).

A client opens a session and numbers its commands. A command that arrives again gets the result of
the first time, so a retry is applied once, through whichever members it goes. With each batch the
client sends the lowest number for which it still needs a result, and older results are dropped.

All members have the same sessions: they change only with the log and are a part of every snapshot.
If there are too many, the least recently used one is dropped, in the order of the log. Later
commands of that client are rejected.

"Thesis" refers to sections of Ongaro's thesis on Raft, which `core/raft.py` cites.
"""

from typing import Any

from holon_actors.distributed.consensus.apply.outcomes import CommandOutcome

# The most results kept for one client. With as many unconfirmed results, the client has to wait.
RESULTS_MAX = 65_536


class ClientSession:
    """The results of one client.

    Invariant: all numbers in `results` are at least `below`.
    """

    __slots__ = ("below", "results")

    def __init__(self, below: int = 1) -> None:
        self.below = below  # The client has received all results with a lower number.
        self.results: dict[int, CommandOutcome] = {}

    def forget_below(self, below: int) -> None:
        """Drop the results below a number, as the client has them."""
        if below <= self.below:
            return
        results = self.results
        # This is the usual case for a client that sends one command at a time.
        if below == self.below + 1:
            results.pop(self.below, None)
        elif below - self.below <= 2 * len(results):
            for sequence in range(self.below, below):
                results.pop(sequence, None)
        else:
            for sequence in [sequence for sequence in results if sequence < below]:
                del results[sequence]
        self.below = below

    @property
    def full(self) -> bool:
        """True if there is no space for another result."""
        return len(self.results) >= RESULTS_MAX


class Sessions:
    """All sessions by number, the least recently used first."""

    __slots__ = ("_sessions",)

    def __init__(self) -> None:
        self._sessions: dict[int, ClientSession] = {}

    def __len__(self) -> int:
        return len(self._sessions)

    def open(self, number: int, sessions_max: int) -> None:
        """Open a session, and drop the least recently used ones beyond `sessions_max`."""
        self._sessions[number] = ClientSession()
        while len(self._sessions) > max(1, sessions_max):
            del self._sessions[next(iter(self._sessions))]

    def close(self, number: int) -> None:
        """Drop a session."""
        self._sessions.pop(number, None)

    def touch(self, number: int) -> ClientSession | None:
        """Return a session and mark it as just used. Returns None if it was dropped or never
        existed.
        """
        session = self._sessions.pop(number, None)
        if session is not None:
            self._sessions[number] = session
        return session

    # --- snapshots ---

    def state(self) -> list[list[Any]]:
        """Return all sessions as a codec value, in order. It shares no mutable object with them."""
        return [
            [number, session.below, list(session.results), list(session.results.values())]
            for number, session in self._sessions.items()
        ]

    @classmethod
    def from_state(cls, state: list[list[Any]]) -> Sessions:
        """Restore sessions from `state()`. Raises ValueError or TypeError for another shape."""
        sessions = cls()
        for number, below, sequences, outcomes in state:
            session = sessions._sessions[number] = ClientSession(below)
            session.results = dict(zip(sequences, outcomes, strict=True))
        return sessions
