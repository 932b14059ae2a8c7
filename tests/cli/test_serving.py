"""What all commands that serve do beside their server."""

from __future__ import annotations

from holon_actors import flow
from holon_actors.cli.servers.serving import ServingOptions, _traces
from holon_actors.integrations.http import HttpClient, HttpServer
from tests.support.collector import collecting


@flow
def double(x: int) -> int:
    return 2 * x


async def test_traces_go_to_the_collector_until_the_server_ends() -> None:
    with collecting() as collector:
        options = ServingOptions(traces=collector.url, trace_sample=1.0)
        async with (
            HttpServer(flows=[double]) as server,
            _traces(server, options),
            HttpClient(server.address) as client,
        ):
            assert await client.call("/double", 2) == 4
    (spans,) = collector.spans.values()
    assert {span.name for span in spans} == {"double"}
    assert len({span.trace_id for span in spans}) == 1
