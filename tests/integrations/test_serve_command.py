"""`holon serve`, with all ways in, as users start it."""

from __future__ import annotations

import asyncio
import json
import signal
import ssl
from asyncio.subprocess import Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import psutil
import pytest
from aiohttp import ClientError, ClientSession

from holon_actors.integrations.grpc import GrpcCallError, GrpcClient, GrpcServerUnreachable
from holon_actors.integrations.http import HttpCallError, HttpClient
from holon_actors.mesh import Router, StaticDiscovery
from tests.integrations.grpc.certificates import make_certificates
from tests.mesh.processes import holon, started
from tests.support.waiting import until

pytestmark = pytest.mark.system

FLOWS = '''
from holon_actors import flow

@flow
def add(x: int, y: int = 1) -> int:
    """Add two numbers."""
    return x + y
'''


@asynccontextmanager
async def serving(file: Path | str, *options: str) -> AsyncIterator[tuple[dict[str, Any], Process]]:
    """Serve a file, with what the command printed once it was ready."""
    process = await started("serve", str(file), "--json", *options)
    assert process.stdout is not None
    said = await process.stdout.readline()
    try:
        yield json.loads(said), process
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGTERM)
        await process.communicate()


async def test_all_ways_in_share_one_process_which_ends_after_a_drain(tmp_path: Path) -> None:
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)
    ports = "--http=0", "--grpc=0", "--mesh=0"
    async with serving(file, *ports) as (said, process):
        assert said["flows"] == ["add"]
        async with HttpClient(said["http"]) as client:
            assert await client.call("/add", {"x": 5, "y": 3}) == 8
        async with GrpcClient(said["grpc"]) as other:
            assert await other.call("add", {"x": 5}) == 6
        async with Router(discovery=StaticDiscovery([said["mesh"]]), heartbeat=30.0) as router:
            assert await router.call("add", 1) == 2
    assert process.returncode == 0


@pytest.mark.full
async def test_a_change_of_the_file_starts_the_server_anew_unless_it_is_broken(
    tmp_path: Path,
) -> None:
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)
    async with serving(file, "--http=0", "--reload") as (said, process):
        assert process.stdout is not None
        assert process.stderr is not None
        file.write_text("x = (")
        while b"not valid Python" not in (line := await process.stderr.readline()):
            assert line
        async with HttpClient(said["http"]) as client:
            assert await client.call("/add", 1) == 2
        other = tmp_path / "sums.py.new"  # as many editors do it
        other.write_text(FLOWS.replace("x + y", "x * 100"))
        other.replace(file)
        said = json.loads(await process.stdout.readline())
        async with HttpClient(said["http"]) as client:
            assert await client.call("/add", 1) == 100
    assert process.returncode == 0


@pytest.mark.full
async def test_a_server_goes_on_if_a_change_takes_away_the_flow_that_it_serves(
    tmp_path: Path,
) -> None:
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)
    async with serving(f"{file}:add", "--http=0", "--reload") as (said, process):
        assert process.stderr is not None
        file.write_text(FLOWS.replace("add", "plus"))
        while b"no flow named 'add'" not in (line := await process.stderr.readline()):
            assert line
        async with HttpClient(said["http"]) as client:
            assert await client.call("/add", 1) == 2


@pytest.mark.full
@pytest.mark.matrix
@pytest.mark.parametrize("ending", [signal.SIGHUP, signal.SIGTERM], ids=["hang-up", "terminate"])
async def test_a_server_that_reloads_leaves_no_process_behind(tmp_path: Path, ending: int) -> None:
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)  # children inherit it from `nohup`
    try:
        async with serving(file, "--http=0", "--reload") as (_, process):
            assert process.stderr is not None
            other = tmp_path / "sums.py.new"
            other.write_text("import os, signal\nos.write(2, b'loading\\n')\nsignal.pause()\n")
            other.replace(file)
            assert await process.stderr.readline() == b"loading\n"
            children = psutil.Process(process.pid).children()
            process.send_signal(ending)
            await until(lambda: process.returncode is not None)
            left = [child for child in children if child.is_running()]
            for child in left:
                child.kill()
            assert (len(children), left) == (2, [])
    finally:
        signal.signal(signal.SIGHUP, before)


@pytest.mark.full
async def test_an_access_log_needs_no_other_option(tmp_path: Path) -> None:
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)
    async with serving(file, "--http=0", "--access-log") as (said, process):
        async with HttpClient(said["http"]) as client:
            assert await client.call("/add", 1) == 2
        assert process.stderr is not None
        assert b"POST '/add' 200" in await process.stderr.readline()


@pytest.mark.full
async def test_a_configuration_with_reload_starts_one_server(tmp_path: Path) -> None:
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)
    settings = tmp_path / "holon.toml"
    settings.write_text("[serve]\nhttp = 0\nreload = true\n")
    async with serving(file, f"--config={settings}") as (_, process):
        (child,) = psutil.Process(process.pid).children()
        assert child.children() == []


@pytest.mark.matrix
@pytest.mark.parametrize("probed", ["http", "health"])
async def test_a_drain_delay_ends_readiness_and_takes_calls(tmp_path: Path, probed: str) -> None:
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)
    options = {"--http=0", f"--{probed}=0", "--drain-delay=1h"}
    async with serving(file, *options) as (said, process), ClientSession() as web:

        async def readiness() -> int:
            async with web.get(f"{said[probed]}/readyz") as response:
                return response.status

        assert await readiness() == 200
        process.terminate()
        while await readiness() == 200:
            pass
        async with HttpClient(said["http"]) as client:
            assert await client.call("/add", 1) == 2


@pytest.mark.full
async def test_every_new_grpc_client_with_a_wrong_token_is_told_so(tmp_path: Path) -> None:
    """The rejection may arrive before the client has sent its request for the schema."""
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)

    async def call() -> None:
        async with GrpcClient(said["grpc"], metadata={"authorization": "Bearer two"}) as client:
            with pytest.raises(GrpcCallError, match="bearer token"):
                await client.call("add", 1)

    async with serving(file, "--grpc=0", "--tokens=one") as (said, _):
        for _ in range(25):
            await asyncio.gather(*(call() for _ in range(8)))


async def test_callers_need_one_of_the_tokens_over_both_protocols(tmp_path: Path) -> None:
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)
    async with serving(file, "--http=0", "--grpc=0", "--tokens=one,two") as (said, _):
        for sent, is_known in (("Bearer two", True), ("Bearer three", False)):
            http = HttpClient(said["http"], headers={"Authorization": sent})
            other = GrpcClient(said["grpc"], metadata={"authorization": sent})
            async with http, other:
                for client in (http, other):
                    if is_known:
                        assert await client.call("add", 1) == 2
                        continue
                    with pytest.raises((HttpCallError, GrpcCallError), match="bearer token"):
                        await client.call("add", 1)


async def test_callers_need_a_certificate_if_their_authority_is_named(tmp_path: Path) -> None:
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)
    make_certificates(tmp_path)
    authority = str(tmp_path / "ca.pem")
    files = {"cert": "server.pem", "key": "server.key", "clients": "ca.pem"}
    options = [f"--tls-{name}={tmp_path / path}" for name, path in files.items()]
    async with serving(file, "--http=0", "--grpc=0", *options) as (said, _):
        context = ssl.create_default_context(cafile=authority)
        async with ClientSession() as web:
            with pytest.raises(ClientError):
                await web.post(f"{said['http']}/add", json=1, ssl=context)
            context.load_cert_chain(tmp_path / "client.pem", tmp_path / "client.key")
            async with web.post(f"{said['http']}/add", json=1, ssl=context) as response:
                assert await response.json() == 2
        known = [(tmp_path / name).read_bytes() for name in ("ca.pem", "client.key", "client.pem")]
        for pair, is_known in ((known, True), (known[:1], False)):
            credentials = grpc.ssl_channel_credentials(*pair)
            async with GrpcClient(said["grpc"], credentials=credentials) as client:
                if is_known:
                    assert await client.call("add", 1) == 2
                    continue
                with pytest.raises(GrpcServerUnreachable):
                    await client.call("add", 1, timeout=30.0)


async def test_the_proto_of_the_flows_is_printed(tmp_path: Path) -> None:
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)
    code, out, errors = await holon("serve", file, "--proto")
    assert (code, out) == (2, "")
    assert "holon.lock, and commit that file" in errors
    code, out, errors = await holon("serve", file, "--proto", "--proto-lock", tmp_path / "a.lock")
    assert (code, errors) == (0, "")
    assert "rpc add(addRequest) returns (addReply);" in out
    assert "optional int64 y = 2;" in out


async def test_a_server_keeps_the_field_numbers_of_the_lock_beside_its_file(tmp_path: Path) -> None:
    file = tmp_path / "sums.py"
    file.write_text(FLOWS)
    await holon("serve", file, "--proto", "--proto-lock", tmp_path / "holon.lock")
    file.write_text(FLOWS.replace("y: int", "y: str"))
    code, _, errors = await holon("serve", file, "--grpc", "0")
    assert code != 0
    assert "has changed its type" in errors
