"""Members in processes of their own, which can be killed, paused and started again."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
from pathlib import Path
from typing import Any

from tests.support.last_release import Release
from tests.support.ports import free_ports

ROOT = Path(__file__).parents[4]
ENVIRONMENT = {**os.environ, "PYTHONPATH": f"{ROOT}:{ROOT / 'transports'}"}


class Processes:
    """The members of one group."""

    def __init__(
        self,
        folder: Path,
        members: dict[str, str],
        prefixes: dict[str, tuple[str, ...]] | None = None,
    ) -> None:
        self.members = members
        self._folder = folder
        self._prefixes = prefixes or {}  # by name: the command that runs a command there
        self._running: dict[str, asyncio.subprocess.Process] = {}

    @classmethod
    def on_loopback(cls, folder: Path, size: int) -> Processes:
        """A group on free ports of this machine."""
        ports = free_ports(size)
        return cls(folder, {f"m{n}": f"tcp://127.0.0.1:{port}" for n, port in enumerate(ports)})

    async def start(self, name: str, *, join: bool = False) -> None:
        program = [sys.executable, str(Path(__file__).with_name("member.py"))]
        await self._start(name, program, ENVIRONMENT, join)

    async def start_as(self, release: Release, name: str, *, join: bool = False) -> None:
        """Start a member of two groups with another version of the packages."""
        program = release.command("tests.distributed.consensus.processes.two_groups")
        await self._start(name, program, release.environment, join)

    async def _start(
        self, name: str, program: list[str], environment: dict[str, str], join: bool
    ) -> None:
        peers = [f"{each}={endpoint}" for each, endpoint in self.members.items()]
        words = [name, str(self._folder / name), *peers, *(["join"] if join else [])]
        with (self._folder / f"{name}.log").open("ab") as log:
            self._running[name] = await asyncio.create_subprocess_exec(
                *self._prefixes.get(name, ()), *program, *words, env=environment, stderr=log
            )

    async def stop(self, name: str) -> None:
        """Let a member leave."""
        self._running[name].terminate()
        assert await self._running[name].wait() == 0, self.logs()
        transport: Any = self._running.pop(name)
        transport._transport.close()

    async def start_all(self) -> None:
        for name in self.members:
            await self.start(name)

    def pause(self, name: str) -> None:
        self._running[name].send_signal(signal.SIGSTOP)

    def go_on(self, name: str) -> None:
        self._running[name].send_signal(signal.SIGCONT)

    async def kill(self, *names: str) -> None:
        """SIGKILL to all of them before any is waited for."""
        dead = [self._running.pop(name) for name in names]
        for process in dead:
            process.kill()
        for process in dead:
            await process.wait()
            transport: Any = process._transport
            transport.close()

    async def close(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            await self.kill(*list(self._running))

    def logs(self) -> str:
        """What the members have said, for a test that fails."""
        return "\n".join(
            f"--- {path.name}\n{path.read_text()[-2_000:]}"
            for path in sorted(self._folder.glob("*.log"))
        )
