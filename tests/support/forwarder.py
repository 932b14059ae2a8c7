"""A TCP forwarder on loopback, which stands for a host name or for a network that fails."""

from __future__ import annotations

import asyncio
import contextlib
import math
from typing import Self


class Forwarder:
    """Forwards new connections at `url` to `target`. While `is_cut`, it drops all bytes.

    It closes the next `rejections` connections at once, as a proxy does that cannot reach its
    target. `connections` counts the others.
    """

    def __init__(self, target: str = "") -> None:
        self.target = target
        self.url = ""
        self.is_cut = False
        self.rejections = 0
        self.connections = 0
        self._bytes_until_reset = math.inf
        self._tasks: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        self.url = f"tcp://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        self._server.close()
        await asyncio.sleep(0)  # a task that is cancelled before it begins closes nothing
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._server.abort_clients()  # A connection may have been accepted meanwhile.
        await self._server.wait_closed()

    def reset_after(self, size: float) -> None:
        """Close a caller's connection once this many further bytes have come from callers. As a
        slow proxy does, keep the other half of that connection open.
        """
        self._bytes_until_reset = size

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.rejections:
            self.rejections -= 1
            writer.close()
            return
        self.connections += 1
        self._tasks.add(asyncio.create_task(self._forward(reader, writer)))

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            port = int(self.target.rpartition(":")[2])
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
            with contextlib.closing(far_writer):
                await asyncio.gather(
                    self._copy(reader, far_writer, caller=writer), self._copy(far_reader, writer)
                )

    async def _copy(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        caller: asyncio.StreamWriter | None = None,
    ) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while data := await reader.read(65_536):
                if caller is not None:
                    await self._reset_if_due(len(data), caller)
                if not self.is_cut:
                    writer.write(data)
                    await writer.drain()

    async def _reset_if_due(self, size: int, caller: asyncio.StreamWriter) -> None:
        self._bytes_until_reset -= size
        if self._bytes_until_reset < 0:
            self._bytes_until_reset = math.inf
            caller.transport.abort()
            await asyncio.Event().wait()
