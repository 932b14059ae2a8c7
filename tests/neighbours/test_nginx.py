"""Streams and forms behind a real nginx, with the configuration of the manual."""

import asyncio

import httpx
import pytest

from holon_actors import HttpServer, flow
from holon_actors.integrations.http import StreamingResponse
from tests.support.ports import free_ports
from tests.support.services.balancers import running_balancer


# The nginx of Debian 12 speaks HTTP/1.0 unless it has the setting of the manual.
@pytest.mark.parametrize("version", ["1.1", "1.0"])
async def test_a_client_of_nginx_notices_a_cut_stream(version, tmp_path):
    has_first_row = asyncio.Event()

    async def read_rows(fails):
        yield "first\n"
        if fails:
            await has_first_row.wait()
            raise ConnectionError("the database has gone")
        yield "last\n"

    @flow(http="GET /export")
    async def export(fails: bool) -> StreamingResponse:
        return StreamingResponse(read_rows(fails))

    async with HttpServer(flows=[export]) as server:
        (front_port,) = free_ports(1)
        ports = {8000: front_port, 8001: server.port, 8002: server.port}
        changes = {"proxy_http_version 1.1": f"proxy_http_version {version}"}
        with running_balancer("nginx", tmp_path, ports, changes) as url:
            async with httpx.AsyncClient(base_url=url, timeout=60) as http:
                assert (await http.get("/export?fails=false")).text == "first\nlast\n"
                async with http.stream("GET", "/export?fails=true") as response:
                    rows = response.aiter_lines()
                    assert await anext(rows) == "first"
                    has_first_row.set()
                    with pytest.raises(httpx.RemoteProtocolError):
                        await anext(rows)


async def test_only_the_own_page_may_send_a_form_through_nginx(tmp_path):
    @flow
    async def comment(text: str) -> str:
        return text

    async with HttpServer(flows=[comment]) as server:
        (front_port,) = free_ports(1)
        ports = {8000: front_port, 8001: server.port, 8002: server.port}
        with running_balancer("nginx", tmp_path, ports, {}) as url:
            async with httpx.AsyncClient(base_url=url, timeout=60) as http:
                for origin, status in ((url, 200), ("http://other.example", 403)):
                    form = {"data": {"text": "hello"}, "headers": {"Origin": origin}}
                    assert (await http.post("/comment", **form)).status_code == status
