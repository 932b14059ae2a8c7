"""What the kernel needs of `Remote`, the dispatcher that runs an actor on another node."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.pools.delivery import Delivery
    from holon_actors.actors.kernel.pools.pool_cell import PoolCell, PoolSettings
    from holon_actors.actors.kernel.pools.staffing import Staffing
    from holon_actors.actors.system import ActorSystem


class RemoteDispatcher:
    """The base of `Remote`, which supplies the parts that the kernel may not import."""

    def _cell_kind(self, system: ActorSystem) -> Callable[..., Cell]:
        """Return the factory for an actor's cell."""
        raise NotImplementedError

    def _staff_pool(self, pool: PoolCell, settings: PoolSettings, delivery: Delivery) -> Staffing:
        """Return the staffing of a pool with `PerNode`. Raises `ConfigError` or `CodecError`."""
        raise NotImplementedError
