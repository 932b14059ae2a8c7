"""The job of every queue, which only logs its start."""

import os
import struct
import time

from benchmarks.workers.queue_apps import (
    FLOWS_VARIABLE,
    START_FORMAT,
    STARTS_VARIABLE,
    URL_VARIABLE,
)

URL = os.environ[URL_VARIABLE]
NAMES = ["job"] + [f"unused_{at}" for at in range(1, int(os.environ[FLOWS_VARIABLE]))]

_starts = os.open(os.environ[STARTS_VARIABLE], os.O_WRONLY | os.O_APPEND)


def run(number: int) -> int:
    os.write(_starts, struct.pack(START_FORMAT, number, time.monotonic()))
    return number


async def run_async(number: int) -> int:
    return run(number)
