"""A server that stops gives the connections that are in use a last response."""

import asyncio

from holon_actors import HttpServer
from holon_actors.integrations.http import last_requests
from tests.support.waiting import until

REQUEST = (
    b"POST /length HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
    b'Content-Length: 5\r\n\r\n"tea"'
)


async def test_a_request_after_the_drain_is_rejected_in_a_way_that_allows_a_retry(monkeypatch):
    monkeypatch.setattr(last_requests, "_WAIT_MAX_S", 300)
    async with HttpServer(flows={"length": len}, port=0) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(REQUEST)
        assert b" 200 " in await reader.readuntil(b"\r\n\r\n")
        stopping = asyncio.create_task(server.stop())
        await until(lambda: server._listener.is_closed)
        writer.write(REQUEST)
        response = await reader.read()
        writer.close()
        await stopping
    assert b" 503 " in response
    assert b"Connection: close" in response
