"""Pools: several workers of one class behind one reference."""

from holon_actors.actors.kernel.pools.pool_cell import PerNode, PoolRef

# Pickles name these classes by this package.
__all__ = ["PerNode", "PoolRef"]
