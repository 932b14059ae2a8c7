"""The actors that run the periodic tasks of an engine. A client loads none of them.

    durable -+- lease       renews the engine's lease
             +- poller      takes over from dead engines, wakes jobs and claims them
             +- retention   deletes what has expired
             +- ...

An engine's *lease* is the row that shows that it is alive. In a simulation, idle work is *parked*
until the store changes: see `idling`.

Jobs are kept outside of the actors, so a child that fails and is restarted loses nothing.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any

from holon_actors.actors import Actor, ActorRef, Child, OneForOne, Supervisor
from holon_actors.persistence.connection.idling import Cancellable, Idle, park
from holon_actors.persistence.connection.periodic_tasks import PeriodicTask, Subscription
from holon_actors.persistence.connection.store_connection import POLL_S, StoreConnection


class _Due:
    def __repr__(self) -> str:
        return "Due()"


_DUE = _Due()


class PeriodicTaskActor(Actor):
    """Runs one periodic task."""

    def __init__(self, task: PeriodicTask, connection: StoreConnection) -> None:
        self._task = task
        self._connection = connection
        self._timer: Cancellable | None = None
        self._subscription: Subscription | None = None
        self._notification_timer: Cancellable | None = None

    def started(self) -> None:
        """Start after a short delay, which also paces restarts."""
        self._task.on_due = partial(self.ref.tell, _DUE)
        self._task.is_due = False
        self._timer = self.schedule(POLL_S, _DUE)
        if self._task.topics:
            self._subscription = Subscription(self._connection, self._task.topics, self._notify)

    def _notify(self) -> None:
        """Trigger the task for a notification, after the delay that the task asks for."""
        wait_s = self._task.wait_s()
        if not wait_s:
            self._task.trigger()
        elif self._notification_timer is None:
            self._notification_timer = self._connection.loop.call_later(wait_s, self._task.trigger)

    async def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Do the work, and schedule the next run."""
        if message is not _DUE:
            self.unhandled(message)
            return
        self._cancel_timers()
        task = self._task
        connection = self._connection
        task.is_due = False
        started = connection.local_time()
        delay = await task.work()
        # The task was triggered during its work, so the message for its next run has been sent.
        if task.is_due:
            return
        if isinstance(delay, Idle):
            parked = park(connection.store, delay, connection.local_time() - started, task.trigger)
            self._timer = parked or self.schedule(delay.delay_s, _DUE)
        else:
            self._timer = self.schedule(delay, _DUE)

    def stopped(self) -> None:
        """Take no further requests."""
        self._task.on_due = None
        if self._subscription is not None:
            self._subscription.close()
        self._cancel_timers()

    def _cancel_timers(self) -> None:
        for timer in filter(None, (self._timer, self._notification_timer)):
            timer.cancel()
        self._notification_timer = None


class DurableSupervisor(Supervisor):
    """Supervises the periodic tasks of an engine."""

    def __init__(self, periodic_tasks: Sequence[PeriodicTask], connection: StoreConnection) -> None:
        children = [
            Child(PeriodicTaskActor, task, connection, name=task.name, shutdown=0.0)
            for task in periodic_tasks
        ]
        super().__init__(children, OneForOne(max_restarts=1_000, window=1.0))
