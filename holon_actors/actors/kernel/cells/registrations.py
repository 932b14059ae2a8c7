"""An actor's watches, groups and subscriptions, which must all be undone when it ends."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.signals import Signal, Terminated

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.events import Subscription
    from holon_actors.actors.kernel.ref import ActorRef, Watcher


class Registrations:
    """The registrations of one actor. Dictionaries with None as values are ordered sets."""

    __slots__ = ("groups", "subscriptions", "watchers", "watching")

    def __init__(self) -> None:
        self.watchers: dict[Watcher, None] = {}  # These are notified when the actor ends.
        self.watching: dict[Any, None] = {}  # The actors that this actor watches.
        self.groups: dict[str, None] = {}  # The groups that it is a member or a subscriber of.
        # The subscriptions to events that end with the actor. Those with True end at a restart too.
        self.subscriptions: dict[Subscription, bool] = {}

    def expects(self, signal: Signal) -> bool:
        """Return whether a signal is still wanted.

        A `Terminated` is wanted only while the actor watches its subject, and ends that watch.
        """
        if not isinstance(signal, Terminated):
            return True
        # All values are None, so any other default tells that the key was missing.
        return self.watching.pop(signal.ref, self) is None

    def cancel_subscriptions(self, *, only_of_instance: bool) -> None:
        """Cancel all subscriptions, or those that end at a restart."""
        for subscription, is_of_instance in self.subscriptions.copy().items():
            if is_of_instance or not only_of_instance:
                subscription.cancel()

    def unwatch(self, cell: Cell, refs: list[ActorRef[Any]]) -> None:
        """End some watches of the actor."""
        for watched in refs:
            watched._remove_watcher(cell)

    def announce_end(self, cell: Cell, reason: str) -> None:
        """Remove an ended actor from its groups and watches, and notify its watchers."""
        for name in tuple(self.groups):
            cell.system.groups._forget(name, cell)
        if self.watching:
            self.unwatch(cell, list(self.watching))
        for watcher in tuple(self.watchers):
            watcher._signal(Terminated(cell, reason), cell)
        self.watchers.clear()
        self.groups.clear()
