"""`holon node`, `holon call` and `holon mesh`, against a node that users would start."""

from __future__ import annotations

import asyncio
import json
import signal
import socket
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import pytest

from holon_actors import flow
from holon_actors.mesh import MeshNode
from tests.mesh.processes import FLOWS, NodeProcess, holon, start_node, started, watched
from tests.support import web
from tests.support.ports import free_ports

pytestmark = pytest.mark.system

EXACT = r'{"money": 12345678901234567890.10, "data": "\u0061Gk="}'


@pytest.fixture
async def node() -> AsyncIterator[NodeProcess]:
    started = await start_node()
    yield started
    code, _ = await started.end()
    assert code == 0


async def call(node: NodeProcess, *args: str) -> tuple[int, str, str]:
    return await holon("call", *args, "--on", node.address, "--timeout", "30s")


async def test_a_service_is_called_and_shown(node: NodeProcess) -> None:
    assert node.flows == ["charge", "double", "exact", "fail", "price"]
    assert await call(node, "double", "--input", "21") == (0, "42\n", "")
    _, out, _ = await holon("mesh", "--on", node.address, "--json")
    flows = {flow["name"]: flow for flow in json.loads(out)["flows"]}
    assert (flows["double"]["calls"], flows["charge"]["calls"]) == (1, 0)
    assert (flows["double"]["idempotent"], flows["charge"]["idempotent"]) == (True, False)
    assert flows["double"]["input"]["type"] == "integer"
    assert flows["double"]["output"]["type"] == "integer"
    _, table, _ = await holon("mesh", "--on", node.address)
    assert "double" in table
    _, drawn, _ = await holon("visualize", "--mesh", node.address, "--format", "mermaid")
    assert '["double<br/>1 call"]' in drawn


@pytest.mark.full
async def test_a_flow_gets_all_digits_and_the_bytes_that_holon_has_written(
    node: NodeProcess, tmp_path: Path
) -> None:
    saved = tmp_path / "values.json"
    saved.write_text(EXACT)
    for source in (EXACT, saved):
        code, out, _ = await call(node, "exact", "--input", str(source), "--json")
        assert (code, json.loads(out)) == (0, ["12345678901234567890.10", "6869"])


@pytest.mark.full
async def test_the_live_view_goes_on_until_ctrl_c_and_ends_without_an_error(
    node: NodeProcess,
) -> None:
    async with aclosing(watched("mesh", "--on", node.address, "--interval", "50ms")) as looks:
        ended = False
        async for shown, process in looks:
            if shown.count("double") > 2 and not ended:
                process.send_signal(signal.SIGINT)
                ended = True
    assert process.returncode == 0
    assert "error" not in shown


async def test_ctrl_c_ends_the_flow_too() -> None:
    began, ended = asyncio.Event(), asyncio.Event()

    @flow
    async def wait() -> None:
        began.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    async with MeshNode("s", port=0, flows=[wait], heartbeat=30.0) as node:
        process = await started("call", "wait", "--on", node.endpoint, "--timeout", "1h")
        await began.wait()
        process.send_signal(signal.SIGINT)
        await process.communicate()
        assert process.returncode == 130
        await ended.wait()


@pytest.mark.full
async def test_a_node_passes_calls_on_to_others(node: NodeProcess, tmp_path: Path) -> None:
    other = tmp_path / "other.py"
    other.write_text("from holon_actors import flow\nlength = flow(len, name='length')\n")
    entry = await start_node(flows=other, discovery=node.address)
    try:
        assert entry.flows == ["length"]
        assert await call(entry, "double", "--input", "4") == (0, "8\n", "")
        found = [{"item": "tea", "money": "1.50"}]
        for each in (node, entry):  # neither the command nor the entry has the class
            _, out, _ = await call(each, "price", "--input", "tea", "--json", "--key", "k")
            assert json.loads(out) == found
            _, out, _ = await call(each, "exact", "--input", EXACT, "--json")
            assert json.loads(out) == ["12345678901234567890.10", "6869"]
        _, table, _ = await holon("mesh", "--on", entry.address)
        assert node.instance in table
        assert "length" in table
    finally:
        assert (await entry.end())[0] == 0


@pytest.mark.full
async def test_the_items_of_a_generator_are_printed(tmp_path: Path) -> None:
    other = tmp_path / "other.py"
    other.write_text(
        "from decimal import Decimal\n"
        "from holon_actors import flow\n"
        "@flow\n"
        "def digits(money: Decimal):\n"
        "    yield str(money)\n"
        "@flow\n"
        "def letters(text: str):\n"
        "    yield from text\n"
        "    if text == 'ab':\n"
        "        raise LookupError('no more')\n"
    )
    server = await start_node(flows=other)
    entry = await start_node(discovery=server.address)
    try:
        for way_in in (server, entry):
            assert await call(way_in, "letters", "--input", "xyz") == (0, '"x"\n"y"\n"z"\n', "")
            assert await call(way_in, "digits", "--input", "0.10") == (0, '"0.10"\n', "")
        code, out, errors = await call(entry, "letters", "--input", "ab", "--json")
        assert (code, out) == (1, '"a"\n"b"\n')
        assert "LookupError: no more" in errors
    finally:
        assert [(await each.end())[0] for each in (entry, server)] == [0, 0]


@pytest.mark.full
@pytest.mark.matrix
@pytest.mark.parametrize(
    ("args", "code", "text"),
    [
        (("doubel",), 3, "service 'doubel'"),
        (("double", "--input", '{"y": 1}'), 2, "flow 'double'"),
        (("double", "--input", "no-such-file.json"), 3, "no-such-file.json"),
        (("double", "--input", "1", "--key", ""), 2, "--key: the key is empty"),
        (("fail", "--input", "so it is"), 1, "ValueError: so it is"),
    ],
)
async def test_what_cannot_be_called_is_one_clear_error(
    node: NodeProcess, args: tuple[str, ...], code: int, text: str
) -> None:
    ended, out, errors = await call(node, *args)
    assert (ended, out) == (code, "")
    assert text in errors
    assert len(errors.splitlines()) == 1


@pytest.mark.full
async def test_a_flow_may_be_called_with_the_name_of_its_service(node: NodeProcess) -> None:
    assert await call(node, "sample_flows/double", "--input", "21") == (0, "42\n", "")
    code, _, errors = await call(node, "other/double", "--input", "21")
    assert code == 3
    assert "service 'other/double': no flow 'other/double' is served here; available:" in errors


@pytest.mark.full
@pytest.mark.parametrize(
    ("command", "error"),
    [("serve", "one of --http PORT, --grpc PORT and --mesh"), ("node", "either --port or --bind")],
)
async def test_without_a_port_the_option_for_it_is_named(command: str, error: str) -> None:
    code, _, errors = await holon(command, FLOWS)
    assert code == 2
    assert error in errors


async def test_without_keys_the_options_that_let_a_node_listen_to_others_are_named() -> None:
    code, _, errors = await holon("node", FLOWS, "--bind", "tcp://0.0.0.0:0")
    assert code == 2
    assert "tcp://0.0.0.0:0" in errors
    assert "--security and --authorized" in errors


async def test_a_health_port_that_is_taken_is_named() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        code, _, errors = await holon("node", FLOWS, "--port", "0", "--health", port)
    assert code == 1
    assert f"http://127.0.0.1:{port}" in errors


async def test_a_node_that_nobody_reaches_is_exit_4() -> None:
    address = f"tcp://127.0.0.1:{free_ports(1)[0]}"
    code, _, errors = await holon("call", "double", "--on", address, "--timeout", "1s")
    assert code == 4
    assert address in errors


@pytest.mark.full
async def test_health_and_metrics_are_told_by_http(tmp_path: Path) -> None:
    port = free_ports(1)[0]
    file = tmp_path / "holon.toml"
    file.write_text(f"[node]\nhealth = {port}\n")
    node = await start_node(config=file)
    try:
        assert await get(port, "/healthz") == (200, "ok\n")
        assert await get(port, "/readyz") == (200, "ok\n")
        assert "# TYPE holon_flow_calls_total counter" in (await get(port, "/metrics"))[1]
        assert (await get(port, "/other"))[0] == 404
    finally:
        assert (await node.end())[0] == 0


async def get(port: int, path: str) -> tuple[int, str]:
    return await asyncio.to_thread(web.get, f"http://127.0.0.1:{port}{path}")
