"""A slow link on loopback between a client and a real server, such as Kafka or Redis."""

from __future__ import annotations

import asyncio
import socket
from contextlib import closing, suppress
from typing import Self

HOST = "127.0.0.1"
_CHUNK = 16 * 1024
# With a large buffer, a sender would hardly notice how slow the link is.
_SMALL_BUFFER = socket.SOL_SOCKET, socket.SO_RCVBUF, 128 * 1024


class BrokerLink:
    """Forwards connections at `port` to `target_port`.

    Each connection carries `bytes_per_s` in each direction, and each response is `delay_s` late.
    While `is_up` is clear, nothing arrives. A test may change all three at any time.
    """

    def __init__(self, target_port: int, *, delay_s: float = 0, bytes_per_s: float | None = None):
        self._target_port = target_port
        self.delay_s = delay_s
        self.bytes_per_s = bytes_per_s
        self.is_up = asyncio.Event()
        self.is_up.set()
        self.response_bytes = 0  # what the link has started to deliver
        self.request_bytes = 0  # what the link has delivered to the server
        self._connections: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        listener = socket.create_server((HOST, 0))
        listener.setsockopt(*_SMALL_BUFFER)
        self.port = listener.getsockname()[1]
        self.address = f"{HOST}:{self.port}"
        self._server = await asyncio.start_server(self._accept, sock=listener)
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the port and all connections."""
        self._server.close()
        await asyncio.sleep(0)  # A task that is cancelled before it starts closes nothing.
        for task in self._connections:
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    async def _read_response(self, reader: asyncio.StreamReader) -> bytes:
        return await reader.read(_CHUNK)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # asyncio does not set this for the connections of a listener from `create_server`.
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._connections.add(asyncio.create_task(self._forward(reader, writer)))

    async def _forward(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        clock = asyncio.get_running_loop().time
        # The queue is bounded, so that the server notices how slow the link is.
        delayed: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(16)

        async def send_requests() -> None:
            while data := await requests.read(4 * _CHUNK):
                await self._carry(data, broker)
                self.request_bytes += len(data)

        async def receive_responses() -> None:
            while data := await self._read_response(responses):
                await delayed.put((clock() + self.delay_s, data))
            await delayed.join()

        async def deliver_responses() -> None:
            while True:
                due_at, data = await delayed.get()
                await asyncio.sleep(due_at - clock())
                self.response_bytes += len(data)
                await self._carry(data, client)
                delayed.task_done()

        with suppress(OSError), closing(client):
            responses, broker = await asyncio.open_connection(HOST, self._target_port)
            broker.get_extra_info("socket").setsockopt(*_SMALL_BUFFER)
            steps = send_requests(), receive_responses(), deliver_responses()
            tasks = [asyncio.create_task(step) for step in steps]
            try:
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            finally:
                broker.close()
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)

    async def _carry(self, data: bytes, writer: asyncio.StreamWriter) -> None:
        if self.bytes_per_s is not None:
            await asyncio.sleep(len(data) / self.bytes_per_s)
        await self.is_up.wait()
        writer.write(data)
        await writer.drain()


class KafkaLink(BrokerLink):
    """A link that puts its own port into the broker's responses, so that clients stay on it."""

    async def _read_response(self, reader: asyncio.StreamReader) -> bytes:
        header = await reader.readexactly(4)
        body = await reader.readexactly(int.from_bytes(header))
        broker_address = HOST.encode() + self._target_port.to_bytes(4)
        return header + body.replace(broker_address, HOST.encode() + self.port.to_bytes(4))
