"""Writes to a stdout that may be a pipe, for commands that follow something for a long time.

A blocking write to a full pipe would hold up Ctrl-C and `--timeout`. And a command with nothing to
write would never notice that its reader, such as `head`, has gone.
"""

import asyncio
import os
import select
import stat
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import TextIO


@contextmanager
def kept_stdout() -> Iterator[TextIO]:
    """Yield a file that still writes to stdout while `data_only_stdout` redirects that."""
    try:
        descriptor = os.dup(sys.stdout.fileno())
    except OSError, ValueError:  # stdout has no descriptor
        descriptor = None
    if descriptor is None:
        yield sys.stdout
        return
    with os.fdopen(descriptor, "w", encoding=sys.stdout.encoding) as stdout:
        yield stdout


def _pipe(stdout: TextIO) -> int | None:
    """Return the descriptor of stdout if it is a pipe that the event loop can watch."""
    with suppress(OSError, ValueError):  # stdout has no descriptor
        descriptor = stdout.fileno()
        if sys.platform != "win32" and stat.S_ISFIFO(os.fstat(descriptor).st_mode):
            return descriptor
    return None


async def write_stdout(text: str, stdout: TextIO | None = None) -> None:
    """Write and flush. Raises `BrokenPipeError`."""
    stdout = stdout or sys.stdout
    pipe = _pipe(stdout)
    if pipe is None:
        stdout.write(text)
        stdout.flush()
        return
    loop = asyncio.get_running_loop()
    rest = memoryview(text.encode(stdout.encoding))
    while rest:
        is_writable = asyncio.Event()
        loop.add_writer(pipe, is_writable.set)
        try:
            await is_writable.wait()
        finally:
            loop.remove_writer(pipe)
        # A writable pipe takes `PIPE_BUF` bytes without blocking.
        written = os.write(pipe, rest[: select.PIPE_BUF])
        rest = rest[written:]


@asynccontextmanager
async def until_stdout_closes(stdout: TextIO | None = None) -> AsyncIterator[None]:
    """Cancel the block and raise `BrokenPipeError` when the reader of stdout closes its pipe."""
    pipe = _pipe(stdout or sys.stdout)
    if pipe is None:
        yield
        return
    loop = asyncio.get_running_loop()
    # This timeout has no deadline. `on_closed` makes it expire, which cancels the block.
    limit = asyncio.timeout(None)

    def on_closed() -> None:
        loop.remove_reader(pipe)
        limit.reschedule(loop.time())

    try:
        async with limit:
            # The writing end of a pipe counts as readable only once its reader has closed it.
            loop.add_reader(pipe, on_closed)
            yield
    except TimeoutError:
        if not limit.expired():
            raise
        raise BrokenPipeError from None
    finally:
        loop.remove_reader(pipe)
