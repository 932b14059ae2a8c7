"""Flows for a shop, to serve over HTTP, gRPC and the mesh at once:

holon serve examples/serving/prices.py --http 3000 --grpc 3001 --mesh 3002
"""

from collections.abc import Iterator
from dataclasses import dataclass

from holon_actors import flow

PRICES = {"tea": 3.5, "coffee": 4.0, "cake": 5.25}


@dataclass
class Line:
    """So many of one thing."""

    name: str
    quantity: int = 1


@flow(pure=True)
def price(name: str, quantity: int = 1) -> float:
    """Say what something costs."""
    return PRICES.get(name, 0.0) * quantity


@flow(pure=True)
def total(lines: list[Line]) -> float:
    """Add up an order."""
    return sum(price(line.name, line.quantity) for line in lines)


@flow
def menu(below: float = 100.0) -> Iterator[str]:
    """List what costs less."""
    for name, each in PRICES.items():
        if each < below:
            yield name
