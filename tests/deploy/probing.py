"""Runs serving commands, and asks them what an orchestrator asks."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from tests.distributed.processes import Started
from tests.support import web
from tests.support.last_release import THIS_VERSION, Release

FLOWS = str(Path(__file__).with_name("shop_flows.py"))
STOPPING_FLOWS = str(Path(__file__).with_name("stopping_flows.py"))
_PATIENCE_S = 60.0


@contextmanager
def running(*args: str, version: Release = THIS_VERSION) -> Iterator[Started]:
    """Run a command with health endpoints during the block."""
    with killed_at_exit(Started(*args, "--health=0", version=version)) as started:
        yield started


@contextmanager
def killed_at_exit(started: Started) -> Iterator[Started]:
    """Kill a command and its child processes after the block, unless it has exited."""
    try:
        yield started
    finally:
        if started.process.poll() is None:
            children = psutil.Process(started.process.pid).children(recursive=True)
            started.process.kill()
            for child in children:
                with suppress(psutil.NoSuchProcess):
                    child.kill()
        if not started.process.stdout.closed:
            started.process.communicate()


async def wait_for_readiness(health: str, words: str) -> str:
    """Wait until `/readyz` responds with these words, and return its text. "ok" means ready."""
    ends, text = time.monotonic() + _PATIENCE_S, "no response"
    while time.monotonic() < ends:
        with suppress(OSError):
            status, text = await asyncio.to_thread(web.get, f"{health}/readyz")
            if status == 200 if words == "ok" else status == 503 and words in text:
                return text
        await asyncio.sleep(0.05)
    raise AssertionError(f"expected {words!r} at /readyz, got {text!r}")
