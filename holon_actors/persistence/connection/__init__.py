"""One event loop's connection to a store, and the background work that uses it."""

from typing import TYPE_CHECKING

from holon_actors.persistence.connection import idling
from holon_actors.persistence.connection.idling import (
    Cancellable,
    Idle,
    Renewal,
    is_renewal,
    renewed_lease,
    wake_times,
)
from holon_actors.persistence.connection.periodic_tasks import (
    BackgroundTasks,
    PeriodicTask,
    SharedReads,
    Sleeper,
    Subscription,
    Waiters,
)
from holon_actors.persistence.connection.store_connection import (
    POLL_S,
    UNAVAILABLE_S,
    IncreasingTimes,
    StoreClock,
    StoreConnection,
    connect,
)
from holon_actors.util.current_engine import current_engine
from holon_actors.util.lazy_names import on_first_use

if TYPE_CHECKING:
    from holon_actors.persistence.connection.supervisor import DurableSupervisor
else:
    __getattr__, __dir__ = on_first_use(__name__)

__all__ = [
    "POLL_S",
    "UNAVAILABLE_S",
    "BackgroundTasks",
    "Cancellable",
    "DurableSupervisor",
    "Idle",
    "IncreasingTimes",
    "PeriodicTask",
    "Renewal",
    "SharedReads",
    "Sleeper",
    "StoreClock",
    "StoreConnection",
    "Subscription",
    "Waiters",
    "connect",
    "current_engine",
    "idling",
    "is_renewal",
    "renewed_lease",
    "wake_times",
]
