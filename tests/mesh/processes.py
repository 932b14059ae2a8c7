"""Nodes in processes of their own, started as users start them: by `holon node`."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import signal
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

__all__ = ["FLOWS", "NodeProcess", "holon", "start_node", "started", "watched"]

REPOSITORY = Path(__file__).parents[2]
FLOWS = Path(__file__).with_name("sample_flows.py")
START = "import sys; from holon_actors.cli.main import main; sys.argv[0] = 'holon'; main()"
# On a busy machine links stay up, routers wait for their first nodes, and health checks pass.
PATIENT = """
from holon_actors.mesh import node_link, router
from holon_actors.serving import health
node_link.CONNECT_S = router.CONNECT_S = health.LOOP_TIMEOUT_S = 30.0
router.Router.__init__.__kwdefaults__["heartbeat"] = 30.0
"""


class NodeProcess:
    """A node and what it has printed when it was ready."""

    def __init__(self, process: Process, said: dict[str, Any]) -> None:
        self.process = process
        self.address: str = said["address"]
        self.instance: str = said["instance"]
        self.flows: list[str] = said["flows"]
        self.health: str = said.get("health", "")  # the URL, with --health

    def signal(self, number: signal.Signals) -> None:
        """Send a signal, such as SIGSTOP."""
        self.process.send_signal(number)

    async def end(self) -> tuple[int, str]:
        """Ask the node to drain. Returns its exit code and what it wrote to stderr."""
        if self.process.returncode is None:
            self.process.send_signal(signal.SIGCONT)
            self.process.terminate()
        _, errors = await self.process.communicate()
        code = self.process.returncode
        assert code is not None
        return code, errors.decode()


async def holon(*args: object) -> tuple[int, str, str]:
    """Run a command. Returns its exit code, and what it wrote to stdout and stderr."""
    process = await started(*map(str, args))
    out, errors = await process.communicate()
    assert process.returncode is not None
    return process.returncode, out.decode(), errors.decode()


async def watched(*args: object) -> AsyncIterator[tuple[str, Process]]:
    """Run a command on a terminal. Yields all that it has shown so far, whenever there is more."""
    terminal, end = pty.openpty()
    process = await started(*map(str, args), stdout=end)
    os.close(end)
    shown = b""
    try:
        while more := await asyncio.to_thread(_read_terminal, terminal):
            shown += more
            yield shown.decode(errors="replace"), process
    finally:
        os.close(terminal)
        await process.communicate()


def _read_terminal(terminal: int) -> bytes:
    try:
        return os.read(terminal, 65_536)
    except OSError:  # Linux: nobody has the other end
        return b""


async def started(*args: str, stdout: int = PIPE) -> Process:
    kept = {name: value for name, value in os.environ.items() if not name.startswith("HOLON")}
    paths = f"{REPOSITORY}:{REPOSITORY / 'transports'}"
    code = PATIENT + START if {"node", "call", "mesh"} & {*args[:1]} else START
    return await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", code, *args),
        env=kept | {"PYTHONPATH": paths},
        stdin=DEVNULL,
        stdout=stdout,
        stderr=PIPE,
    )


async def start_node(port: int = 0, flows: Path = FLOWS, **options: object) -> NodeProcess:
    """Start a node, and wait until it takes calls."""
    options = {"heartbeat": 30.0, **options}
    more = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
    process = await started("node", str(flows), "--port", str(port), "--json", *more)
    assert process.stdout is not None
    line = await process.stdout.readline()
    if not line:
        _, errors = await process.communicate()
        raise AssertionError(errors.decode())
    return NodeProcess(process, json.loads(line))
