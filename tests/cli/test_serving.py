"""What all commands that serve do beside their server."""

from __future__ import annotations

import json

from holon_actors import flow
from holon_actors.cli.servers.interface import Announcement
from holon_actors.cli.servers.serving import ServingOptions, announce, exported_traces
from holon_actors.integrations.http import HttpClient, HttpServer
from tests.support.collector import collecting


@flow
def double(x: int) -> int:
    return 2 * x


def test_the_announcement_has_the_health_url_if_there_is_one(capsys) -> None:
    started, url = Announcement("serving double", {"flows": ["double"]}), "http://127.0.0.1:1"
    for health in (None, url):
        announce(started, health, ServingOptions(as_json=True))
    printed = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert printed == [{"flows": ["double"]}, {"flows": ["double"], "health": url}]

    announce(started, url, ServingOptions())
    first, second = capsys.readouterr().out.splitlines()
    assert (first, second.split()[-1]) == ("serving double", url)


async def test_traces_go_to_the_collector_until_the_server_ends() -> None:
    with collecting() as collector:
        options = ServingOptions(traces=collector.url, trace_sample=1.0)
        async with (
            exported_traces(options) as record,
            HttpServer(port=0, flows=[double]) as server,
            HttpClient(server.address) as client,
        ):
            record(server.systems)
            assert await client.call("/double", 2) == 4
    (spans,) = collector.spans.values()
    assert {span.name for span in spans} == {"double"}
    assert len({span.trace_id for span in spans}) == 1
