"""The flows that `test_each_commands` runs."""

import asyncio
import logging
from collections.abc import AsyncIterator
from pathlib import Path

from holon_actors import flow


class Negative(Exception):
    """A class that the command line does not get from a worker."""


@flow
def halve(x: int) -> float:
    if x < 0:
        raise Negative(f"{x} is negative")
    return x / 2


@flow
async def count(x: int) -> AsyncIterator[int]:
    for each in range(x):
        yield each // (2 - each)


@flow
async def chatty(until: Path) -> None:
    logging.getLogger("chatty").warning("begun")
    while not until.exists():  # noqa: ASYNC110, ASYNC240
        await asyncio.sleep(0.01)
    raise Negative("ended")
