"""Carries messages between two processes over a socket pair, on an event loop.

A *message* here is a list of *frames* of bytes: a head, and any large buffers that go with it.
`processes` defines how they are laid out in the stream. There are no heartbeats,
because the stream ends when a process does, and a handler may block its process for an hour.
"""

import asyncio
import math
import select
import socket
from collections import deque
from collections.abc import Callable, Sequence
from itertools import islice

from holon_actors.interprocess.processes import Frame, FrameReader, framed, receive

# For 128 KiB or more, the C library would map and unmap memory at every read.
_READ_BYTES = 1 << 16
# The send buffer to ask the operating system for, so that a large frame takes few writes.
_SOCKET_BYTES = 1 << 20
_PARTS_MAX = 512  # The parts in one `sendmsg`. Every operating system allows at least 1,024.
_POLL_MAX_S = 1e6  # `poll` cannot wait much longer, so a longer timeout counts as none.


class Pipe:
    """An end of the socket pair, on an event loop.

    `received` gets each message. `ended` is called once, when the other end is closed or has sent
    invalid data; `broken` is then the error in the data. If the socket is full, `send` blocks this
    thread when `waits` is True, and keeps the message in memory otherwise.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        link: socket.socket,
        received: Callable[[list[Frame]], None],
        ended: Callable[[], None],
        *,
        waits: bool,
        reader: FrameReader | None = None,
        read_bytes: int = _READ_BYTES,
    ) -> None:
        link.setblocking(False)
        link.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SOCKET_BYTES)
        self._loop = loop
        self._link = link
        self._received = received
        self._ended = ended
        self._waits = waits
        self._reader = reader or FrameReader()
        self._read_bytes = read_bytes
        self._unread: deque[list[Frame]] = deque()  # Complete messages that await `received`.
        self._unsent: deque[memoryview] = deque()
        self.unsent_bytes = 0
        self.sent_bytes = 0  # All that the socket has accepted so far.
        self.is_open = True
        self.broken: Exception | None = None
        loop.add_reader(link, self.read)

    def send(self, frames: Sequence[Frame]) -> None:
        """Send one message. A closed pipe drops the message, as a dead process would."""
        if not self.is_open:
            return
        parts = framed(frames)
        idle = not self._unsent
        self._unsent.extend(parts)
        self.unsent_bytes += sum(map(len, parts))
        if idle:
            self._push()
            if self._unsent:
                self._loop.add_writer(self._link, self._writable)

    def close(self) -> None:
        """Close this end. Data that the socket has accepted is still delivered."""
        if not self.is_open:
            return
        self.is_open = False
        self._loop.remove_reader(self._link)
        self._loop.remove_writer(self._link)
        self._link.close()
        self._drop_unsent()

    # --- out ---

    def _writable(self) -> None:
        self._push()
        if not self._unsent:
            self._loop.remove_writer(self._link)

    def _push(self) -> None:
        """Write as much as the socket takes."""
        while self._unsent:
            try:
                sent = self._write()
            except BlockingIOError:
                if not self._waits:
                    return
                self._wait()
            except OSError:
                self._drop_unsent()  # The other end is gone, which the reader will notice.
            else:
                self._written(sent)

    def _write(self) -> int:
        unsent = self._unsent
        if len(unsent) == 1:
            return self._link.send(unsent[0])
        return self._link.sendmsg(list(islice(unsent, _PARTS_MAX)))

    def _wait(self) -> None:
        """Block the thread until the socket can take more data."""
        writable = select.poll()
        writable.register(self._link, select.POLLOUT)
        writable.poll()

    def _written(self, count: int) -> None:
        """Remove the `count` bytes that the socket has taken from the front of `_unsent`."""
        self.unsent_bytes -= count
        self.sent_bytes += count
        unsent = self._unsent
        while count:
            size = len(unsent[0])
            if count < size:
                unsent[0] = unsent[0][count:]
                return
            unsent.popleft()
            count -= size

    def _drop_unsent(self) -> None:
        self._unsent.clear()
        self.unsent_bytes = 0

    # --- in ---

    def read(self) -> bool:
        """Read some of the available data, and pass its messages on. Returns False if no data is
        available.
        """
        had_data = self._fill()
        while self._unread:
            self._received(self._unread.popleft())
        return had_data

    def next_message(self, timeout_s: float) -> list[Frame] | None:
        """Block until the next message arrives, and return it instead of passing it to `received`.

        Return None after `timeout_s`. Raises `EOFError` if the pipe has ended.
        """
        readable = select.poll()
        readable.register(self._link, select.POLLIN)
        timeout_ms = None if timeout_s > _POLL_MAX_S else max(0, math.ceil(timeout_s * 1000))
        while not self._unread:
            if not self.is_open:
                raise EOFError
            if not readable.poll(timeout_ms):
                return None
            self._fill()
        return self._unread.popleft()

    def _fill(self) -> bool:
        """Read some of the available data. Returns False if no data is available."""
        if not self.is_open:
            return False
        try:
            messages = receive(self._link, self._reader, self._read_bytes)
        except BlockingIOError:
            return False
        except OSError:
            messages = None
        except (ValueError, MemoryError) as error:
            # The data is invalid, or announces a frame that is too large for the memory.
            self.broken = error
            messages = None
        if messages is None:
            self._ended()  # It may kill the other process, before that sees the end and exits.
            self.close()
            return False
        self._unread += messages
        return True
