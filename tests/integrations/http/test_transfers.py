"""A drain waits for uploads and downloads while they move, and no longer."""

from __future__ import annotations

import asyncio
import ssl
import sys
from contextlib import asynccontextmanager

import pytest

from holon_actors import HttpServer, flow
from holon_actors.integrations.http import server as server_module
from holon_actors.integrations.http import transfers
from tests.integrations.grpc.certificates import make_certificates
from tests.support.waiting import until

SIZE = 16_000_000  # more than the buffers of the kernel hold
LONG_S = 600
DOWNLOAD = b"POST /whole HTTP/1.1\r\nHost: shop\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
UPLOAD = (
    b"POST /length HTTP/1.1\r\nHost: shop\r\nContent-Type: application/json\r\n"
    b'Content-Length: 12\r\n\r\n"'
)


@flow
async def whole() -> str:
    return "x" * SIZE


@pytest.fixture
def set_silence(monkeypatch):
    """Return a function that sets after how long a transfer is stalled."""
    monkeypatch.setattr(server_module, "SEND_S", 0.001)

    def set_silence(seconds: float) -> None:
        for name in ("_RESPONSE_SILENCE_S", "_UPLOAD_SILENCE_S", "_KERNEL_SILENCE_S"):
            monkeypatch.setattr(transfers, name, seconds)

    return set_silence


@asynccontextmanager
async def connected(request: bytes, server_tls=None, client_tls=None):
    """Yield a server, and both ends of a client's stream once the request is being handled."""
    flows = {"whole": whole, "length": len}
    async with HttpServer(flows=flows, tls=server_tls) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port, ssl=client_tls)
        try:
            writer.write(request)
            if request == UPLOAD:
                await until(lambda: server._shell.in_flight)
            else:
                assert b" 200 " in await reader.readline()
            yield server, reader, writer
        finally:
            writer.transport.abort()


async def start_drain_that_waits(server: HttpServer) -> asyncio.Task[int]:
    drain = asyncio.create_task(server.drain(LONG_S))
    await asyncio.wait([drain], timeout=0.1)
    assert not drain.done()
    return drain


async def test_a_drain_waits_for_a_download(set_silence, caplog):
    set_silence(LONG_S)
    async with connected(DOWNLOAD) as (server, reader, _):
        drain = await start_drain_that_waits(server)
        assert len(await reader.read()) > SIZE
        assert await drain == 0
    assert "cut off" not in caplog.text


@pytest.mark.system
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows the bytes below TLS")
async def test_a_drain_waits_for_a_download_over_tls(set_silence, tmp_path):
    set_silence(LONG_S)
    make_certificates(tmp_path)
    server_tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server_tls.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    client_tls = ssl.create_default_context(cafile=tmp_path / "ca.pem")
    client_tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    async with connected(DOWNLOAD, server_tls, client_tls) as (server, reader, _):
        drain = await start_drain_that_waits(server)
        assert len(await reader.read()) > SIZE
        assert await drain == 0


async def test_an_upload_that_finishes_in_a_drain_gets_a_response_that_allows_a_retry(set_silence):
    set_silence(LONG_S)
    async with connected(UPLOAD) as (server, reader, writer):
        drain = await start_drain_that_waits(server)
        writer.write(b'0123456789"')
        assert b" 503 " in await reader.read()
        assert await drain == 0


@pytest.mark.parametrize(
    ("silence_s", "timeout_s"), [(0.01, LONG_S), (LONG_S, 0.01)], ids=["stalled", "deadline"]
)
@pytest.mark.parametrize(
    ("request_bytes", "counts"),
    [
        pytest.param(UPLOAD, "1 upload(s) and 0 response(s)", id="upload"),
        pytest.param(DOWNLOAD, "0 upload(s) and 1 response(s)", id="download"),
    ],
)
async def test_a_transfer_that_is_given_up_is_logged_once(
    set_silence, caplog, request_bytes, counts, silence_s, timeout_s
):
    set_silence(silence_s)
    async with connected(request_bytes) as (server, _, _):
        await asyncio.wait_for(server.drain(timeout_s), 60)
        await asyncio.wait_for(server.stop(), 60)
    assert caplog.text.count(f"cut off by the stop: {counts}") == 1


async def test_each_byte_that_moves_restarts_the_time_for_silence():
    async with connected(UPLOAD) as (server, _, writer):
        requests = server._shell.in_flight
        ((connection, request),) = requests.items()
        now = 0.0
        transfer = transfers._Transfer(connection, requests, lambda: now)
        for received_bytes in range(2, 6):
            writer.write(b"x")
            await until(lambda size=received_bytes: request.content.total_bytes == size)
            now += 4
            transfer.update()
            assert not transfer.is_stalled
        now += 5
        transfer.update()
        assert transfer.is_stalled


@pytest.mark.parametrize("sent", [b"", b"POST /length HTTP/1.1\r\n"], ids=["idle", "headers"])
async def test_a_connection_without_a_request_holds_up_no_stop(set_silence, caplog, sent):
    set_silence(LONG_S)
    async with HttpServer(flows={"length": len}) as server:
        _, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(sent)
        await until(lambda: server._listener.server.connections)
        await asyncio.wait_for(server.drain(LONG_S), 60)
        writer.close()
    assert "cut off" not in caplog.text
