"""Gives the jobs of a stored message or a reminder the same identity whenever its handler runs.

After a restore, or a failover that loses commits, such *work* runs again. If its jobs got new
random ids and nonces, their steps would have new idempotency keys, and a customer would pay twice.

So the row of some work has a *seed*: random bytes from the time when it was written. Its handler
derives from those its jobs, and the seeds of its own messages and reminders. Names and counters
would not do, as they come again for other work after a restore. A reminder's time counts too, so
each firing is work of its own.
"""

from hashlib import blake2b

from holon_actors.persistence.rows.layouts import pack

SEED_BYTES = 16


class Seeds:
    """The values that one run of some work derives. `position` counts them."""

    __slots__ = ("_origin", "position")

    def __init__(self, origin: bytes, position: int = 0) -> None:
        self.position = position
        self._origin = origin

    def derive_next(self, *purpose: str) -> bytes:
        """Return the next value, which also depends on what it is for."""
        self.position += 1
        return self.derive(self.position, *purpose)

    def derive(self, *purpose: str | int) -> bytes:
        """Return the value for a purpose that has a name of its own."""
        return blake2b(pack(self._origin, *purpose), digest_size=SEED_BYTES).digest()
