"""Server commands send the traces of calls and jobs, from their start."""

from __future__ import annotations

import json

import aiohttp
import pytest

from holon_actors.durable import DurableEngine
from holon_actors.integrations.grpc import GrpcClient
from tests.support.collector import collecting

SOURCE = """
from holon_actors import flow

@flow
async def _charge(cents: int) -> int:
    return cents

@flow(durable=True)
async def order(cents: int) -> int:
    return await _charge(cents)
"""
TRACE, CALLER = "a" * 32, "b" * 16


@pytest.fixture
def collector(environment, write, tmp_path_factory):
    write("app.py", SOURCE)
    with collecting() as collector:
        environment["OTEL_EXPORTER_OTLP_ENDPOINT"] = collector.url
        environment["OTEL_SERVICE_NAME"] = "checkout"
        environment["XDG_RUNTIME_DIR"] = str(tmp_path_factory.mktemp("run"))
        yield collector


def stop(process):
    process.terminate()
    assert process.wait(60) == 0
    assert "WARNING" not in process.stderr.read()


def chain_of(spans, name):
    """Return the names from a span up to its root, and the parent of that."""
    by_id = {span.span_id: span for span in spans}
    chain = [next(span for span in spans if span.name == name)]
    while chain[-1].parent_span_id in by_id:
        chain.append(by_id[chain[-1].parent_span_id])
    return [span.name for span in chain], chain[-1].parent_span_id.hex()


@pytest.mark.system
@pytest.mark.full
@pytest.mark.parametrize(
    ("protocol", "options", "service"),
    [("http", "--processes 2", "checkout"), ("grpc", "--name shop", "shop")],
)
async def test_a_job_is_below_the_span_of_its_call(
    start_holon, collector, protocol, options, service
):
    command = f"serve app.py --{protocol} 0 --json --store jobs.db {options}"
    process = start_holon(*command.split())
    address = json.loads(process.stdout.readline())[protocol]
    headers = {"traceparent": f"00-{TRACE}-{CALLER}-01", "prefer": "wait=60"}
    if protocol == "http":
        async with aiohttp.request("POST", address + "/order", json=5, headers=headers) as response:
            assert await response.json() == 5
    else:
        async with GrpcClient(address, metadata=headers) as client:
            assert await client.call("order", 5) == 5
    stop(process)
    assert chain_of(collector.spans[service], "_charge") == (["_charge", "order", "order"], CALLER)


@pytest.mark.system
@pytest.mark.matrix
@pytest.mark.parametrize("command", ["worker", "node --bind tcp://127.0.0.1:0"])
async def test_a_job_that_runs_while_the_server_starts_is_recorded(
    start_holon, collector, tmp_path, command
):
    async with DurableEngine(tmp_path / "jobs.db") as client:
        job = await client.submit("order", 5)
        process = start_holon(*command.split(), "app.py", "--json", "--store", "jobs.db")
        assert process.stdout.readline()
        assert await job == 5
    stop(process)
    assert chain_of(collector.spans["checkout"], "_charge") == (["_charge", "order"], "")
