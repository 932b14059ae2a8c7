"""Messages over a socket pair."""

from __future__ import annotations

import asyncio
import socket
import threading
from typing import Any

from holon_actors.interprocess.pipe import Pipe


class End:
    """One end of a pipe, and what it has heard."""

    def __init__(self, link: socket.socket, *, waits: bool = False) -> None:
        loop = asyncio.get_running_loop()
        self.heard: list[Any] = []
        self.ended = asyncio.Event()
        self.more = asyncio.Event()
        self.pipe = Pipe(loop, link, self._received, self.ended.set, waits=waits)

    def _received(self, message: list[Any]) -> None:
        self.heard.append(message)
        self.more.set()

    async def wait(self, count: int) -> list[Any]:
        while len(self.heard) < count:
            self.more.clear()
            await self.more.wait()
        return self.heard


async def test_more_than_the_kernel_takes_at_once_arrives_in_order() -> None:
    ours, theirs = socket.socketpair()
    left, right = End(ours), End(theirs)
    messages = [[b"head %d" % n, bytes([n]) * 3_000_000] for n in range(4)]
    for message in messages:
        left.pipe.send(message)
    assert left.pipe.unsent_bytes > 0
    assert await right.wait(4) == messages
    assert left.pipe.unsent_bytes == 0
    left.pipe.close()
    await right.ended.wait()


async def test_an_end_that_blocks_has_nothing_left_to_send() -> None:
    ours, theirs = socket.socketpair()
    with theirs:
        left = End(ours, waits=True)
        counts: list[int] = []

        def read() -> None:
            while sum(counts) < 5_000_012:
                counts.append(len(theirs.recv(1 << 20)))

        reading = threading.Thread(target=read)
        reading.start()
        left.pipe.send([b"x" * 5_000_000])
        assert left.pipe.unsent_bytes == 0
        reading.join()
        left.pipe.close()


async def test_the_end_of_a_pipe_is_reported_once_and_later_messages_are_dropped() -> None:
    ours, theirs = socket.socketpair()
    left, right = End(ours), End(theirs)
    right.pipe.send([b"last words"])
    right.pipe.close()
    await left.ended.wait()
    assert left.heard == [[b"last words"]]
    left.pipe.send([b"to nobody"])
    left.pipe.close()
    assert not left.pipe.is_open
