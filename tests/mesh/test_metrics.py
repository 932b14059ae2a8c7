"""The metrics of a router."""

from __future__ import annotations

import pytest

from holon_actors import flow
from holon_actors.actors.metrics import read_system
from holon_actors.mesh import MeshNode, Router, StaticDiscovery, metrics
from holon_actors.telemetry.metric_values import Distribution

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("patient_links")]


@flow
def double(x: int) -> int:
    return 2 * x


async def test_a_router_counts_calls_by_flow_while_it_runs() -> None:
    async with MeshNode(name="calculator", port=0, flows=[double]) as node:
        router = Router(discovery=StaticDiscovery([node.endpoint]))
        async with router:
            for number in range(3):
                await router.call("double", number)
            readings = read_system(router.system)
            assert readings.value(metrics.NODES) == 1
            assert readings.value(metrics.CALLS, "double", "ok") == 3
            assert readings.value(metrics.ENDPOINTS, "double", "closed") == 1
            taken = readings.value(metrics.SECONDS, "double")
            assert isinstance(taken, Distribution)
            assert sum(taken.counts) == 3
            assert 'holon_link_up{peer="router@' in node.metrics()
        assert read_system(router.system).value(metrics.NODES) is None
        served = node.metrics()
        assert 'holon_flow_calls_total{flow="double",code="ok"} 3' in served
