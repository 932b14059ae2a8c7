"""Flows for tests of backends. Clusters import this module."""

from __future__ import annotations

import logging
import os
import sys
import time
from pathlib import Path
from random import random
from typing import Any
from uuid import uuid4

import numpy as np

from holon_actors import flow, flows, needs, resource
from holon_actors.flows.clock import current_clock
from holon_actors.flows.pickled_names import new_token
from holon_actors.runtime.nesting import current_execution


@resource
def model() -> tuple[int, bytes]:
    return os.getpid(), os.urandom(8)


@flow(isolation="process", max_concurrency=1)
def embed(texts: list[int], *, model: tuple[int, bytes] = needs(model)) -> list[tuple[int, bytes]]:
    return [model] * len(texts)


@flow
def look_up(_: int, *, model: tuple[int, bytes] = needs(model)) -> tuple[int, bytes]:
    return model


models = flow(flows.parallel([look_up, embed.batch(4, 0.001)]), name="models")


@flow
def square(x: int) -> int:
    return x * x


@flow
def doubled(data: np.ndarray[Any, Any]) -> np.ndarray[Any, Any]:
    return np.multiply(data, 2)


@flow
def fail_at(x: int, bad: int = 37) -> int:
    if x == bad:
        raise ValueError(f"{x} is bad")
    return x


@flow
def wait_for(path: str) -> str:
    """Mark the begin, and end once there is a file."""
    Path(path).with_suffix(".begun").touch()
    while not Path(path).exists():
        time.sleep(0.01)
    return path


@flow
def die_once(path: str) -> str:
    """End the process of the first that calls this."""
    try:
        Path(path).touch(exist_ok=False)
    except FileExistsError:
        return "lived"
    os._exit(3)


@flow(idempotent=False)
def die_for_good(path: str) -> None:
    """End the process, and write down each call."""
    with Path(path).open("a") as file:
        file.write("called\n")
    os._exit(3)


@flow
def process_id(_: int) -> int:
    return os.getpid()


@flow
def talk_and_wait(path: str) -> None:
    print("printed before")  # noqa: T201
    wait_for(path)
    logging.getLogger("shop").warning("logged after")


@flow(requires=["gpu", "licence"])
def labelled(_: int) -> dict[str, float]:
    """Return the resources that the cluster has assigned to this task."""
    if "ray" in sys.modules:
        ray = sys.modules["ray"]
        free, every = ray.available_resources(), ray.cluster_resources()
        while free.get("GPU"):  # the head learns of it a little later
            free = ray.available_resources()
        return {name.lower(): every[name] - free.get(name, 0) for name in ("GPU", "licence")}
    state = sys.modules["distributed"].get_worker().state
    return {name: 1 - free for name, free in state.available_resources.items()}


@flow
async def sum_of_squares(url: str, count: int) -> int:
    from holon_actors.distributed import Coordinator

    async with Coordinator(backend=url) as coordinator:
        return sum([each async for each in coordinator.map(square, range(count))])


@flow
def draws(_: int) -> list[Any]:
    time.sleep(0.02)  # so that no worker takes all tasks
    jitter = current_clock().random(), current_execution.get().host._rng.random()
    return [os.getpid(), random(), str(uuid4()), repr(new_token()), *jitter]
