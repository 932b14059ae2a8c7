"""Reads the stacks of an actor's process, even if the process is blocked.

On a signal, `faulthandler` writes the stacks of all threads of a process to a pipe. The processes
of all actors of a system share that pipe. They are therefore asked one after the other, and any
output belongs to the process that was asked last.
"""

import asyncio
import os
from collections.abc import Callable

_REPLY_S = 1.0  # The wait for the first output. A suspended process never responds.
_QUIET_S = 0.05  # The output has no end mark, so a pause of this length ends it.
_READ_BYTES = 1 << 16


class StackDumps:
    """The pipe for stack dumps. Processes write to `write_end`."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        """Raises `OSError`."""
        self._loop = loop
        self._read_end, self.write_end = os.pipe()
        os.set_blocking(self._read_end, False)
        os.set_blocking(self.write_end, False)  # A process must not block if nobody reads.
        self._lock = asyncio.Lock()
        self._open = True

    async def dump(self, ask: Callable[[], None]) -> str:
        """Call `ask`, which must send the signal to a process, and return what the process writes,
        or "" if it does not respond.
        """
        async with self._lock:
            self._read()  # Discard output that came too late for an earlier call.
            if not self._open:
                return ""
            ask()
            output = b""
            chunk = await self._wait_more(_REPLY_S)
            while chunk:
                output += chunk
                chunk = await self._wait_more(_QUIET_S)
        return output.decode("utf-8", "replace")

    def close(self) -> None:
        """Close the reading end."""
        if self._open:
            self._open = False
            self._loop.remove_reader(self._read_end)
            os.close(self._read_end)

    async def _wait_more(self, limit_s: float) -> bytes:
        readable = asyncio.Event()
        if self._open:
            self._loop.add_reader(self._read_end, readable.set)
        try:
            async with asyncio.timeout(limit_s):
                await readable.wait()
        except TimeoutError:
            return b""
        finally:
            if self._open:
                self._loop.remove_reader(self._read_end)
        return self._read()

    def _read(self) -> bytes:
        if not self._open:
            return b""
        try:
            return os.read(self._read_end, _READ_BYTES)
        except OSError:  # The pipe is empty.
            return b""
