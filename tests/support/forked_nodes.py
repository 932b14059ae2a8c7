"""Nodes in processes of their own, made by forking, so that a node costs no start of Python.

A program calls `main(live)`. `ForkedNodes` runs it, and starts a node for each line that it writes:
`live` gets the words of the line. What a node does after SIGTERM is its own matter.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import psutil

from tests.support.waiting import until

__all__ = ["ForkedNodes", "forked_nodes", "main"]

ROOT = Path(__file__).parents[2]


def main(live: Callable[..., Coroutine[Any, Any, Any]]) -> None:
    """Fork for each line of input, and answer it with the process id."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # nobody has to wait for them
    # Unbuffered, or a child would have a copy of the lines behind its own.
    while line := _line():
        child = os.fork()
        if child == 0:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            asyncio.run(live(*line.split()))
            os._exit(0)
        os.write(1, b"%d\n" % child)


def _line() -> str:
    line = b""
    while not line.endswith(b"\n"):
        byte = os.read(0, 1)
        if not byte:
            break
        line += byte
    return line.decode()


class ForkedNodes:
    """Starts and ends nodes."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process
        self._turn = asyncio.Lock()
        self.lives: dict[str, int] = {}  # the process ids of those that live

    async def start(self, name: str, *words: object) -> None:
        """Start a node, whose name is the first word that it gets."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        async with self._turn:
            self._process.stdin.write(f"{' '.join(map(str, (name, *words)))}\n".encode())
            self.lives[name] = int(await self._process.stdout.readline())

    def signal(self, name: str, number: int) -> None:
        """Send a signal to a node."""
        os.kill(self.lives[name], number)

    async def gone(self, name: str) -> None:
        """Wait until the process of a node has ended."""
        child = self.lives.pop(name)
        await until(lambda: not psutil.pid_exists(child))

    @property
    def processes(self) -> list[psutil.Process]:
        """All processes that nodes have, or have left behind."""
        return psutil.Process(self._process.pid).children(recursive=True)


@asynccontextmanager
async def forked_nodes(program: Path) -> AsyncIterator[ForkedNodes]:
    """Run a program that calls `main`. All its processes end with the block."""
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        str(program),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
        env={**os.environ, "PYTHONPATH": f"{ROOT}:{ROOT / 'transports'}"},
    )
    nodes = ForkedNodes(process)
    try:
        yield nodes
    finally:
        for child in nodes.processes:
            child.kill()
        assert process.stdin is not None
        process.stdin.close()
        await process.wait()
        transport: Any = process._transport
        transport.close()
