"""Flows for a shop, which you can serve over HTTP, gRPC and the mesh at the same time:

holon serve examples/serving/prices.py --http 3000 --grpc 3001 --mesh 3002
"""

from collections.abc import Iterator
from dataclasses import dataclass

from holon_actors import flow

PRICES = {"tea": 3.5, "coffee": 4.0, "cake": 5.25}


@dataclass
class Line:
    """One line of an order: an item and its quantity."""

    name: str
    quantity: int = 1


@flow(pure=True)
def price(name: str, quantity: int = 1) -> float:
    """Return the price of an item."""
    return PRICES.get(name, 0.0) * quantity


@flow(pure=True)
def total(lines: list[Line]) -> float:
    """Return the total of an order."""
    return sum(price(line.name, line.quantity) for line in lines)


@flow
def menu(below: float = 100.0) -> Iterator[str]:
    """List the items that cost less than `below`."""
    for name, each in PRICES.items():
        if each < below:
            yield name
