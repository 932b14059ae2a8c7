"""MiniLM over HTTP, in batches in one worker process: the CPU time of all processes per request.

Without the option `litserve` the server is `holon serve`. A run fails if its batches are not nearly
full, as the comparison would then be one of batch sizes.
"""

import asyncio
import math
import os
import statistics
import sys
import tempfile
from functools import partial
from pathlib import Path

from benchmarks.workers._minilm import BATCH, SIZES_FILE
from benchmarks.workers._ports import free_ports
from benchmarks.workers._serve import options, serve
from benchmarks.workers._server_process import ServerFailed, started
from benchmarks.workers.served_flows import cpu_per_call, holon_command, http_client

FLOWS = Path(__file__).with_name("_minilm_holon.py")
TEXT = "what happens to a job when its worker is restarted"
DIMENSIONS = 384
FULL_SHARE_MIN = 0.9


class UnitVector:
    """Equals any vector of the model. Its last digits depend on the size of its batch."""

    __hash__ = None  # type: ignore[assignment]

    def __eq__(self, answer: object) -> bool:
        if not isinstance(answer, list) or len(answer) != DIMENSIONS:
            return False
        return math.isclose(math.hypot(*answer), 1.0, abs_tol=1e-3)


def _command() -> list[str]:
    if "litserve" not in options():
        return holon_command(FLOWS, "http")
    (port,) = free_ports(1)
    return [sys.executable, "-m", "benchmarks.workers._minilm_litserve", str(port), *options()]


def measured(count: int) -> float:
    """Seconds of the server's CPU time per request."""
    request = {"input": TEXT} if "litserve" in options() else TEXT
    client = partial(http_client, "/predict", request, UnitVector())
    with tempfile.NamedTemporaryFile("r") as sizes:
        os.environ[SIZES_FILE] = sizes.name
        with started(_command()) as server:
            cpu_s = asyncio.run(cpu_per_call(server, client, count))
        mean_size = statistics.mean(map(int, sizes))
    print(f"the mean size of a batch is {mean_size:.1f}", file=sys.stderr)
    # A smoke test sends too few requests to fill a batch.
    if count >= BATCH and mean_size < FULL_SHARE_MIN * BATCH:
        raise ServerFailed("the batches are not full")
    return cpu_s


if __name__ == "__main__":
    serve({"http-minilm": measured})
