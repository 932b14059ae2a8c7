"""A body of HTTP/1.0 ends with its connection, so a stream that was cut ends with a reset."""

import asyncio
import http.client
import socket
import ssl

import pytest

from holon_actors import HttpServer, flow
from holon_actors.integrations.http import StreamingResponse
from tests.integrations.grpc.certificates import make_certificates

ROW = b"x" * 100_000


@flow(http="GET /export")
def export(fails: bool) -> StreamingResponse:
    def read_rows():
        yield from [ROW] * 3
        if fails:
            raise ConnectionError("the database has gone")

    return StreamingResponse(read_rows())


def download(port, fails, header, tls):
    connection = socket.create_connection(("127.0.0.1", port), timeout=60)
    if tls is not None:
        connection = tls.wrap_socket(
            connection, server_hostname="127.0.0.1", suppress_ragged_eofs=False
        )
    with connection, http.client.HTTPResponse(connection) as response:
        request = f"GET /export?fails={fails} HTTP/1.0\r\nConnection: {header}\r\n\r\n"
        connection.sendall(request.encode())
        response.begin()
        return response.read()


@pytest.mark.parametrize("header", ["close", "keep-alive"])
@pytest.mark.parametrize("has_tls", [False, pytest.param(True, marks=pytest.mark.system)])
async def test_a_whole_stream_ends_and_a_cut_one_fails(has_tls, header, tmp_path):
    server_tls = None
    client_tls = None
    if has_tls:
        make_certificates(tmp_path)
        server_tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        server_tls.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
        client_tls = ssl.create_default_context(cafile=tmp_path / "ca.pem")
        client_tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    async with HttpServer(flows=[export], tls=server_tls) as server:
        whole = await asyncio.to_thread(download, server.port, "false", header, client_tls)
        assert whole == ROW * 3
        with pytest.raises((ConnectionResetError, ssl.SSLError)):
            await asyncio.to_thread(download, server.port, "true", header, client_tls)
