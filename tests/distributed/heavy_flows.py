"""Flows that are slow, large or hold the GIL. Each notes its runs in a file."""

from __future__ import annotations

import ctypes
import os

import numpy as np
import pandas as pd

from holon_actors import flow


def _note(file: str, number: int) -> None:
    with open(file, "a") as runs:  # noqa: PTH123
        runs.write(f"{number} {os.getpid()}\n")


@flow
def solve(file: str, number: int, seconds: int) -> int:
    _note(file, number)
    ctypes.PyDLL(None).sleep(seconds)  # holds the GIL, and takes no CPU time
    return number


@flow
def render(number: int, size: int) -> np.ndarray:
    return np.full(size, number % 256, dtype=np.uint8)


@flow
def summarize(orders: pd.DataFrame) -> pd.DataFrame:
    return orders.groupby("batch").agg(total=("amount", "sum"))
