"""The flows of `_served_holon.py` as applications of FastAPI and Litestar."""

from inspect import iscoroutinefunction
from typing import Any

from benchmarks.workers._served_models import ORDERS, Order, Pair


async def add_async(data: Pair) -> int:
    """Return the sum."""
    return data.x + data.y


def add(data: Pair) -> int:
    """Return the sum."""
    return data.x + data.y


async def echo_async(data: Order) -> Order:
    """Return the order."""
    return data


def echo(data: Order) -> Order:
    """Return the order."""
    return data


async def orders(data: Pair) -> list[Order]:
    """Return 100 orders."""
    return ORDERS


HANDLERS = (add_async, add, echo_async, echo, orders)


def fastapi() -> Any:
    """FastAPI serializes by the declared return type, and runs sync handlers in threads."""
    from fastapi import FastAPI

    application = FastAPI()
    for handler in HANDLERS:
        application.post(f"/{handler.__name__}")(handler)
    return application


def litestar() -> Any:
    """Litestar runs sync handlers in threads only when it is told to."""
    from litestar import Litestar, post

    routes = []
    for handler in HANDLERS:
        in_thread = None if iscoroutinefunction(handler) else True
        route = post(f"/{handler.__name__}", status_code=200, sync_to_thread=in_thread)
        routes.append(route(handler))
    return Litestar(routes)
