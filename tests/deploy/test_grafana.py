"""Each query of the Grafana dashboard has data in a real Prometheus that scrapes real commands."""

from __future__ import annotations

import asyncio
import json
import re
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from redis.asyncio import Redis

from holon_actors.distributed import CoordinatorClient
from holon_actors.integrations.consuming.metrics import METRICS
from holon_actors.integrations.http import HttpClient
from tests.deploy.deployed import REPOSITORY
from tests.deploy.probing import FLOWS, running, wait_for_readiness
from tests.support.ports import free_ports
from tests.support.services.prometheus import PrometheusServer, prometheus_program
from tests.support.services.redis import RedisServer
from tests.support.services.server import ServiceMissing, skip_or_fail

DASHBOARD = json.loads((REPOSITORY / "docs/deploy/grafana.json").read_text())
PATIENCE_S = 90.0


def queries() -> list[str]:
    """Return the queries of all panels and variables, as Grafana would send them."""
    found = [each["expr"] for panel in DASHBOARD["panels"] for each in panel.get("targets", ())]
    for variable in DASHBOARD["templating"]["list"]:
        if variable["type"] == "query":
            ((metric, label),) = re.findall(
                r"^label_values\((\w+), (\w+)\)$", variable["query"]["query"]
            )
            found.append(f'{metric}{{{label}!=""}}')
    return [each.replace("$instance", ".*").replace("$__rate_interval", "2m") for each in found]


def has_data(prometheus: PrometheusServer, query: str) -> bool:
    """Return whether a series has a number, and all labels that the query groups by."""
    grouped = re.search(r" by \((.*?)\)", query)
    labels = set(grouped[1].split(", ")) - {"le"} if grouped else set()
    series = prometheus.query(query)
    return any(each["value"][1] != "NaN" and labels <= each["metric"].keys() for each in series)


def start_commands(stack: ExitStack, directory: Path, redis_url: str) -> dict[str, Any]:
    """Start each kind of server. Returns what they have printed, by role."""
    said = {}

    def start(role: str, *args: str) -> None:
        said[role] = stack.enter_context(running(*args)).said

    members = [f"tcp://127.0.0.1:{port}" for port in free_ports(2)]
    for role, own in zip(("coordinator", "second"), members, strict=True):
        group = f"--members={','.join(members)}", f"--data-dir={directory / role}"
        start(role, "coordinator", f"--bind={own}", *group)
    start("worker", "worker", FLOWS, f"--join={','.join(members)}")
    scheduled = str(Path(__file__).with_name("scheduled_flows.py"))
    start("durable", "worker", scheduled, f"--store={directory / 'jobs.db'}")
    start("node", "node", FLOWS, "--port=0", "--name=back")
    tallies = Path(__file__).with_name("tally_host.py")
    start("host", "node", str(tallies), f"--setup={tallies}:setup", "--port=0", "--name=host")
    start(
        "server", "serve", FLOWS, "--http=0", "--mesh=0", f"--discovery={said['node']['address']}"
    )
    start(
        "consumer", "consume", f"{FLOWS}:double", f"--redis={redis_url}", "--stream=in", "--group=g"
    )
    return said


def test_every_metric_of_consumers_has_a_panel() -> None:
    assert {each.name for each in METRICS} <= set(re.findall(r"holon_\w+", " ".join(queries())))


def test_the_first_rows_are_those_of_the_dashboard_page() -> None:
    rows = [
        each["title"].partition(":")[0] for each in DASHBOARD["panels"] if each["type"] == "row"
    ]
    assert rows[:3] == ["Flows", "Jobs and workers", "Store"]
    of_flows = " ".join(each for each in queries() if "holon_flow_seconds_bucket" in each)
    assert re.findall(r"histogram_quantile\((.*?),", of_flows) == ["0.5", "0.95", "0.99"]


@pytest.mark.full
@pytest.mark.services("prometheus")
async def test_every_query_has_data(tmp_path: Path) -> None:
    try:
        prometheus_program()
    except ServiceMissing as error:
        skip_or_fail(error)
    with ExitStack() as stack:
        redis = RedisServer(tmp_path)
        stack.callback(redis.stop)
        redis.start()
        said = start_commands(stack, tmp_path, redis.url)
        targets = [each["health"].removeprefix("http://") for each in said.values()]
        prometheus = PrometheusServer(tmp_path, targets)
        stack.callback(prometheus.kill)
        prometheus.start()
        for each in said.values():
            await wait_for_readiness(each["health"], "ok")
        async with (
            CoordinatorClient([said["coordinator"]["address"]]) as jobs,
            HttpClient(said["server"]["http"]) as server,
            Redis.from_url(redis.url) as stream,
        ):
            empty, ends = queries(), time.monotonic() + PATIENCE_S
            while empty and time.monotonic() < ends:
                assert await jobs.execute("double", 1) == 2
                assert await server.call("/relay", "back/restart_an_actor") == 21
                await stream.xadd("in", {"data": "1"})
                await asyncio.sleep(0.5)
                empty = [query for query in empty if not has_data(prometheus, query)]
        assert empty == []
