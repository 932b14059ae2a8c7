"""Flows that end in the ways that are easy to mistake for something that their caller has done."""

from __future__ import annotations

import asyncio
from typing import Any

from holon_actors import Engine, flow, flows
from holon_actors.errors import ConfigError, NotFound
from holon_actors.flows import FlowInputError
from holon_actors.mesh import ServiceNotFound
from holon_actors.runtime import ExecutionTimeout

RAISED = {
    "cancelled": asyncio.CancelledError,
    "stop": StopIteration,
    "exit": SystemExit,
    "interrupt": KeyboardInterrupt,
    "generator-exit": GeneratorExit,
    "timeout": TimeoutError,
    "nested-timeout": lambda: ExecutionTimeout("other", 1.0, "running"),
    "nested-service": lambda: ServiceNotFound("other", "no node has it"),
    "config": lambda: ConfigError("a setting of the flow's own"),
    "own-name": lambda: FlowInputError("raises", "kind", "says the flow"),
    "rejected": NotFound,
}


def error_of(kind: str) -> Any:
    return RAISED[kind]()


@flow
def raises(kind: str) -> None:
    raise error_of(kind)


@flow
async def raises_async(kind: str) -> None:
    raise error_of(kind)


@flow
def raises_later(kind: str) -> Any:
    yield 1
    raise error_of(kind)


@flow
async def nests(depth: int) -> None:
    async with Engine() as engine:
        await engine.execute(nests, "deep")


def find(user: int) -> Any:
    return None


def greet(name: str, city: str) -> str:
    return f"{name} in {city}"


def double(number: int) -> int:
    return 2 * number


def is_small(number: int) -> bool:
    return number < 10


small = flows.validate(is_small, "too large")
welcome = flow(flow(find) | greet, name="welcome")
checked = flow(small | double | small, name="checked")
doubles = flow(flow(double).map(), name="doubles")
doubles_late = flow(flow(double) | flow(double).map(), name="doubles_late")
