"""The job of every queue, which only logs its start and returns its number.

Its input is that number, or an order that has it. Each queue carries an order in its usual form:
as the object, as JSON values or as bytes. The job gets the model in every case.
"""

import os
import struct
import time
from typing import Any

from benchmarks.workers.queue_apps import (
    FLOWS_VARIABLE,
    ORDERS_VARIABLE,
    START_FORMAT,
    STARTS_VARIABLE,
    URL_VARIABLE,
)

URL = os.environ[URL_VARIABLE]
NAMES = ["job"] + [f"unused_{at}" for at in range(1, int(os.environ[FLOWS_VARIABLE]))]
HAS_ORDERS = bool(os.environ[ORDERS_VARIABLE])

if HAS_ORDERS:  # the import of pydantic would count in the start of a process without orders
    from benchmarks.workers._orders import Order as Input
    from benchmarks.workers._orders import new_order as input_of
else:
    Input = input_of = int

_starts = os.open(os.environ[STARTS_VARIABLE], os.O_WRONLY | os.O_APPEND)


def run(value: Input) -> int:
    number = value.number if HAS_ORDERS else value
    os.write(_starts, struct.pack(START_FORMAT, number, time.monotonic()))
    return number


async def run_async(value: Input) -> int:
    return run(value)


def json_of(number: int) -> Any:
    return input_of(number).model_dump(mode="json") if HAS_ORDERS else number


def run_json(data: Any) -> int:
    return run(Input.model_validate(data) if HAS_ORDERS else data)


async def run_json_async(data: Any) -> int:
    return run_json(data)


def bytes_of(number: int) -> bytes:
    text = input_of(number).model_dump_json() if HAS_ORDERS else str(number)
    return text.encode()


def run_bytes(data: bytes) -> int:
    return run(Input.model_validate_json(data) if HAS_ORDERS else int(data))
