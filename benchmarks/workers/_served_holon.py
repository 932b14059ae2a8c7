"""The file that `holon serve` is given. Every flow has the default settings."""

from benchmarks.workers._served_models import ORDERS, Order
from holon_actors import flow


@flow
async def add_async(x: int, y: int) -> int:
    """Return the sum."""
    return x + y


@flow
def add(x: int, y: int) -> int:
    """Return the sum."""
    return x + y


@flow
async def echo_async(order: Order) -> Order:
    """Return the order."""
    return order


@flow
def echo(order: Order) -> Order:
    """Return the order."""
    return order


@flow
async def orders(x: int, y: int) -> list[Order]:
    """Return 100 orders."""
    return ORDERS
