"""Gives a host's store its desk. All names that the host has on that store share both.

The *desk* takes the transactions. It belongs to the store, since a transaction may have keys of
several names, and the host of one name may close alone.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from holon_actors.stored.shared.shared_store import SharedStore

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem
    from holon_actors.stored.joint.desk import Desk


class HostedStore(SharedStore):
    """A store, with the feature that all its names share."""

    desk: Desk | None = None  # Most hosts never get a transaction.

    def open_desk(self, system: ActorSystem, has_lease: Callable[[], bool]) -> Desk:
        """Return what takes the transactions of all names."""
        from holon_actors.stored.joint.desk import Desk  # noqa: PLC0415  # for a fast start

        if self.desk is None:
            self.desk = Desk(system, self, has_lease)
        return self.desk

    def close(self) -> None:
        """Send the waiting transactions back to their callers, and close the store."""
        if self.desk is not None:
            self.desk.close()
        super().close()
