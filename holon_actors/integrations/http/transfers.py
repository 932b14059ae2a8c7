"""Lets the uploads and downloads of a draining server finish, as long as their bytes move.

A *transfer* is a request or a response on its way. It runs before or after its flow, so waiting for
the flows does not cover it. A transfer is *stalled* if none of its bytes have moved for some
seconds. A stop does not wait for that one, as its client may have vanished.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from holon_actors.util.tcp import count_unsent_bytes

if TYPE_CHECKING:
    from aiohttp import web

    # The request that each connection is handling.
    Requests = Mapping[web.RequestHandler, web.BaseRequest]

# A transfer is stalled after these times without progress.
_RESPONSE_SILENCE_S = 6.0
_UPLOAD_SILENCE_S = 4.5
_KERNEL_SILENCE_S = 1.5  # The kernel keeps sending after an exit, so little is gained by waiting.

# The kernel may hold this much of a response that counts as sent. If it holds more, further bytes
# may wait below TLS, where no transport shows them.
_TAIL_BYTES = 16 << 10
_CHECK_S = 0.05
_AT_ONCE_S = 0.001  # For aiohttp, a timeout of 0 means none.

_log = logging.getLogger("holon_actors.http")


class Progress(NamedTuple):
    """The state of a connection. It changes whenever bytes move."""

    is_handling: bool = False  # a request, from its headers to the end of a streamed response
    is_uploading: bool = False
    received_bytes: int = 0
    written_bytes: int = 0
    buffered_bytes: int = 0  # unsent, in this process
    kernel_bytes: int = 0  # unsent, in the kernel

    @property
    def is_finished(self) -> bool:
        """True if closing the connection would cut nothing off."""
        return not (self.is_handling or self.buffered_bytes or self.kernel_bytes > _TAIL_BYTES)

    @property
    def silence_max_s(self) -> float:
        """For how long this state may last until the transfer is stalled."""
        if self.is_uploading:
            return _UPLOAD_SILENCE_S
        if self.is_handling or self.buffered_bytes:
            return _RESPONSE_SILENCE_S
        return _KERNEL_SILENCE_S


class _Transfer:
    """Observes one connection."""

    def __init__(
        self, connection: web.RequestHandler, requests: Requests, clock: Callable[[], float]
    ) -> None:
        self.connection = connection
        self._requests = requests
        self._clock = clock
        # aiohttp forgets a transport when it closes it, although that may still have bytes to send.
        self._transport = connection.transport
        self._socket = None
        self._is_secure = False
        if self._transport is not None:
            with suppress(AttributeError):  # A closed TLS transport of asyncio raises this.
                self._socket = self._transport.get_extra_info("socket")
                self._is_secure = self._transport.get_extra_info("sslcontext") is not None
        self.progress = self._read_progress()
        self._moved_at = self._clock()

    def update(self) -> None:
        progress = self._read_progress()
        if progress != self.progress:
            self.progress = progress
            self._moved_at = self._clock()

    @property
    def is_stalled(self) -> bool:
        return self._clock() - self._moved_at >= self.progress.silence_max_s

    @property
    def has_unsent_response(self) -> bool:
        """True if the process holds bytes that its exit would lose."""
        may_hide_bytes = self._is_secure and self.progress.kernel_bytes > _TAIL_BYTES
        return bool(self.progress.buffered_bytes) or may_hide_bytes

    def _read_progress(self) -> Progress:
        if self._transport is None or self._socket is None:
            return Progress()
        progress = Progress()
        with suppress(AttributeError):  # See `__init__`.
            progress = Progress(buffered_bytes=self._transport.get_write_buffer_size())
        progress = progress._replace(kernel_bytes=count_unsent_bytes(self._socket.fileno()))
        request = self._requests.get(self.connection)
        if request is None:
            return progress
        return progress._replace(
            is_handling=True,
            is_uploading=not request.content.is_eof(),
            received_bytes=request.content.total_bytes,
            written_bytes=request.writer.output_size,
        )


class Transfers:
    """The transfers of one aiohttp server."""

    def __init__(self, server: web.Server, requests: Requests) -> None:
        self._server = server
        self._requests = requests
        self._clock = asyncio.get_running_loop().time
        self._stalled: list[_Transfer] = []

    def close_idle_connections(self) -> None:
        """Close the connections that have no transfer."""
        # aiohttp's `pre_shutdown` would leave them open, and ignore their requests.
        for connection in self._server.connections:
            if _Transfer(connection, self._requests, self._clock).progress.is_finished:
                connection.force_close()

    async def wait(self, deadline: float) -> None:
        """Wait until each current transfer has finished or stalled, at most until `deadline`."""
        transfers = self._find_unfinished()
        # A stalled transfer stays in the list, as it may move again while another is waited for.
        while self._clock() < deadline and not all(transfer.is_stalled for transfer in transfers):
            await asyncio.sleep(_CHECK_S)
            for transfer in transfers:
                transfer.update()
            transfers = [transfer for transfer in transfers if not transfer.progress.is_finished]
        self._stalled = [transfer for transfer in transfers if transfer.is_stalled]

    async def close_connections(self, runner: web.BaseRunner) -> None:
        """Close all connections, and log what that cuts off. A response that is not stalled gets
        the runner's shutdown timeout.
        """
        transfers = self._find_unfinished()
        # aiohttp ignores all further input from here on.
        uploads = [transfer for transfer in transfers if transfer.progress.is_uploading]
        try:
            await asyncio.gather(*map(_close_if_stalled, self._stalled))
        finally:
            await runner.cleanup()
        for transfer in transfers:
            transfer.update()
        responses = [transfer for transfer in transfers if transfer.has_unsent_response]
        if uploads or responses:
            text = "transfers cut off by the stop: %d upload(s) and %d response(s)"
            _log.warning(text, len(uploads), len(responses))

    def _find_unfinished(self) -> list[_Transfer]:
        connections = self._server.connections
        transfers = (
            _Transfer(connection, self._requests, self._clock) for connection in connections
        )
        return [transfer for transfer in transfers if not transfer.progress.is_finished]


async def _close_if_stalled(transfer: _Transfer) -> None:
    transfer.update()
    if transfer.is_stalled:
        await transfer.connection.shutdown(_AT_ONCE_S)
