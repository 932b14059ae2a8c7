"""Flows for the tests of a server that stops."""

from __future__ import annotations

import os
import time
from pathlib import Path

from holon_actors import flow


@flow
async def process_id() -> int:
    return os.getpid()


@flow(http=True)
def hold(path: str) -> str:
    """Create a file, and run until it is deleted."""
    marker = Path(path)
    marker.touch()
    while marker.exists():
        time.sleep(0.01)
    return "done"
