"""The mesh as `holon mesh` shows it."""

from __future__ import annotations

from holon_actors.mesh.balancing import HealthOutcome
from holon_actors.mesh.views import described
from holon_actors.serving import Code
from tests.mesh.test_service_table import known, table, taking


def test_a_flow_is_shown_once_with_the_calls_by_all_its_names_and_versions() -> None:
    nodes = table()
    known(nodes, "a", taking("x", version="1"))
    for name, version in (("f", None), ("s/f", None), ("f", "1")):
        service = nodes.service(name, version, 0.0)
        assert service is not None
        service.statistics.count(Code.OK, 0.002)
        assert service.balancer.pick(0.0) is not None
    (found,) = described(nodes, 0.0)
    assert (found["versions"], found["calls"], found["p50"]) == (["1"], 3, 0.0025)
    (endpoint,) = found["endpoints"]
    assert (endpoint["in_flight"], endpoint["versions"]) == (3, ["1"])


def test_an_endpoint_that_rests_for_one_of_its_names_is_shown_so() -> None:
    nodes = table()
    known(nodes, "a", taking("x"))
    assert nodes.service("f", None, 0.0) is not None
    service = nodes.service("s/f", None, 0.0)
    assert service is not None
    pick = service.balancer.pick(0.0)
    assert pick is not None
    service.balancer.report(pick, HealthOutcome.UNREACHABLE, 0.0)
    (found,) = described(nodes, 0.0)
    assert found["versions"] == [None]
    assert found["endpoints"][0]["breaker"] == "open"
    assert found["endpoints"][0]["health"] != "ok"
