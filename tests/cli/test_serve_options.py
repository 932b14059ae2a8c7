"""The options of `holon serve` reach its servers."""

from __future__ import annotations

import json

import aiohttp
import pytest

from holon_actors.integrations.grpc import GrpcCallError, GrpcClient

pytestmark = pytest.mark.system

SOURCE = """
import asyncio
from holon_actors import Unauthenticated, current_call, flow

@flow
def user(credentials) -> str:
    if credentials.token != "a":
        raise Unauthenticated("unknown token")
    return "ada"

@flow
async def facts(text: str = "") -> list:
    loop = type(asyncio.get_running_loop()).__module__
    return [current_call().caller, current_call().peer, loop.partition(".")[0]]

@flow
async def wait() -> None:
    await asyncio.Event().wait()
"""
BANK = """
from holon_actors import flow

audit = flow(str, http=False)
wire = flow(float, http=False)
pay = flow(abs) | wire
"""
TOKEN = {"authorization": "Bearer a"}


@pytest.fixture
def serve(start_holon, write):
    def serve(options: str):
        write("app.py", SOURCE)
        common = "serve app.py --http 0 --json --authenticate app.py:user"
        process = start_holon(*common.split(), *options.split())
        return process, json.loads(process.stdout.readline())

    return serve


async def test_callers_limits_proxies_and_the_lock_apply_to_both_protocols(serve, tmp_path) -> None:
    _, said = serve(
        "--grpc 0 --max-body 100B --root-path /api --trusted-proxies 127.0.0.1 --name shop"
        " --proto-lock holon.lock --grpc-keepalive 30s --no-uvloop"
    )
    assert (said["flows"], said["node"], said["address"]) == (
        ["facts", "wait"],
        "shop",
        said["http"],
    )
    assert "factsRequest" in (tmp_path / "holon.lock").read_text()
    async with aiohttp.ClientSession(said["http"], headers=TOKEN) as http:
        async with http.post("/api/facts", headers={"X-Forwarded-For": "192.0.2.1"}) as response:
            assert await response.json() == ["ada", "192.0.2.1", "asyncio"]
        async with http.post("/facts", json="x" * 100) as response:
            assert response.status == 413
    async with GrpcClient(said["grpc"], metadata=TOKEN) as client:
        assert await client.call("facts", "") == ["ada", "127.0.0.1", "asyncio"]
        with pytest.raises(GrpcCallError, match="larger than max"):
            await client.call("facts", "x" * 100)


@pytest.mark.parametrize(
    ("options", "names"),
    [("--http 0", ["pay"]), ("--http 0 --processes 1", ["pay"]), ("--grpc 0", ["audit", "pay"])],
)
def test_a_server_announces_only_the_flows_that_clients_can_call(
    start_holon, write, options, names
) -> None:
    write("bank.py", BANK)
    process = start_holon("serve", "bank.py", "--json", *options.split())
    assert json.loads(process.stdout.readline())["flows"] == names


async def test_a_server_runs_on_uvloop_and_its_traces_have_its_name(serve) -> None:
    pytest.importorskip("uvloop")
    collecting = pytest.importorskip("tests.support.collector").collecting
    with collecting() as traces:
        process, said = serve(f"--name shop --traces {traces.url} --trace-sample 1")
        async with (
            aiohttp.ClientSession(said["http"]) as http,
            http.post("/facts", headers=TOKEN) as response,
        ):
            assert (await response.json())[2] == "uvloop"
        process.terminate()
        assert process.wait(60) == 0
    assert list(traces.spans) == ["shop"]
    assert response.headers["X-Trace-Id"] in {span.trace_id.hex() for span in traces.spans["shop"]}


async def test_the_timeout_limits_a_call_whose_client_would_wait_longer(start_holon, write) -> None:
    write("app.py", SOURCE)
    process = start_holon("serve", "app.py", "--grpc", "0", "--json", "--timeout", "10ms")
    async with GrpcClient(json.loads(process.stdout.readline())["grpc"]) as client:
        with pytest.raises(GrpcCallError, match=r"0\.01 s"):
            await client.call("wait", timeout=120)


async def test_no_text_of_a_caller_begins_a_line_of_the_log(start_holon, write) -> None:
    write("app.py", "from holon_actors import flow\n@flow\ndef fail(text): raise ValueError(text)")
    process = start_holon("serve", "app.py", "--http", "0", "--json")
    url = json.loads(process.stdout.readline())["http"]
    async with aiohttp.ClientSession(url) as http, http.post("/fail", json="a\nFORGED\rFORGED"):
        process.terminate()
    lines = process.communicate(timeout=60)[1].splitlines()
    assert [line for line in lines if line.endswith("FORGED")] == ["  FORGED"] * 2
