"""The `prices` service."""

from holon_actors import flow

PRICES = {"tea": 3.5, "cake": 4.0, "bread": 2.0}


@flow(idempotent=True)
def price(item: str) -> float:
    return PRICES[item]
