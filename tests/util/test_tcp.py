"""Closing a port without a reset, and counting the bytes that wait in the kernel."""

from __future__ import annotations

import asyncio
import socket
import sys
from contextlib import ExitStack, suppress

import pytest

from holon_actors.integrations.http.listener import Listener
from holon_actors.util.tcp import count_unsent_bytes, finish_handshakes

pytestmark = [pytest.mark.system, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")]


async def test_an_earlier_client_is_served_and_a_later_one_is_refused_instead_of_reset():
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as late:
        address = listener.getsockname()
        with socket.create_connection(address) as early:
            await finish_handshakes([listener])
            late.setblocking(False)
            connecting = asyncio.create_task(asyncio.get_running_loop().sock_connect(late, address))
            await asyncio.sleep(0)
            accepted, _ = listener.accept()
            listener.close()
            with accepted:
                early.sendall(b"x")
                assert accepted.recv(1) == b"x"
        with pytest.raises(ConnectionRefusedError):
            await connecting


def test_bytes_that_a_peer_has_no_room_for_count_as_unsent():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as sender,
    ):
        assert count_unsent_bytes(sender.fileno()) == 0
        sender.setblocking(False)
        with suppress(BlockingIOError):
            while True:
                sender.send(bytes(65_536))
        assert count_unsent_bytes(sender.fileno()) > 0
    assert count_unsent_bytes(sender.fileno()) == 0


async def test_only_the_kernel_has_the_large_backlog_of_an_http_server():
    listener = Listener(server=None, tls=None)
    port = await listener.bind("127.0.0.1", 0)
    with ExitStack() as clients:
        clients.callback(listener.close)
        # The loop accepts none of them meanwhile, so all have to fit in the kernel's queue.
        for _ in range(120):
            clients.enter_context(socket.create_connection(("127.0.0.1", port), timeout=30))
        assert listener._port._backlog < 120
