"""Routers avoid a node while its `health_check` fails."""

import asyncio
import sys
import threading

import pytest

from holon_actors import ConfigError
from holon_actors.mesh import MeshNode, NoHealthyEndpoint, Router, StaticDiscovery, health_check
from holon_actors.testing import Simulation
from tests.support.waiting import until


def raises():
    raise OSError("password=secret")


def node_named(name, **options):
    async def where(seconds: float) -> str:
        await asyncio.sleep(seconds)
        return name

    return MeshNode("shop", instance=name, flows={"where": where}, **options)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        (lambda: False, "the health check returned False"),
        (raises, "the health check raised OSError"),
        (lambda: asyncio.sleep(1000), "the health check has not returned within 5 s"),
    ],
)
def test_an_unhealthy_node_finishes_its_calls_gets_no_new_ones_and_returns(fault, reason):
    async def scenario(sim):
        checks = [lambda: None]
        async with (
            node_named("a", system=sim.node("a"), health_check=lambda: checks[-1]()) as node,
            node_named("b", system=sim.node("b")),
            Router(
                discovery=StaticDiscovery(["sim://a", "sim://b"]), system=sim.node("r")
            ) as router,
        ):

            async def instances(seconds):
                return {*await asyncio.gather(*(router.call("where", seconds) for _ in range(12)))}

            running = asyncio.create_task(instances(12))
            checks.append(fault)
            await asyncio.sleep(8)
            assert await instances(0) == {"b"}
            assert node.why_not_ready == node.describe()["health"] == reason
            [service] = router.describe()
            assert {endpoint["health"] for endpoint in service["endpoints"]} == {"ok", reason}
            checks.pop()
            assert await running == {"a", "b"}
            await asyncio.sleep(8)
            assert (node.ready, await instances(1)) == (True, {"a", "b"})

    Simulation(1).run(scenario)


def test_a_node_that_starts_unhealthy_gets_no_call_and_the_error_says_why():
    async def scenario(sim):
        async with (
            node_named("a", system=sim.node("a"), health_check=raises),
            Router(discovery=StaticDiscovery(["sim://a"]), system=sim.node("r")) as router,
        ):
            with pytest.raises(NoHealthyEndpoint, match="on a, the health check raised OSError"):
                await router.call("where", 0)

    Simulation(1).run(scenario)


async def test_a_sync_check_that_hangs_blocks_neither_the_node_nor_later_checks(monkeypatch):
    monkeypatch.setattr(health_check, "TIMEOUT_S", 0.01)
    monkeypatch.setattr(health_check, "INTERVAL_S", 0.01)
    release = threading.Event()
    checks = iter([release.wait])
    async with node_named(
        "a", bind="inproc://a", health_check=lambda: next(checks, object)()
    ) as node:
        assert "has not returned" in node.why_not_ready
        monkeypatch.setattr(health_check, "TIMEOUT_S", 30)
        await until(lambda: node.ready)
    release.set()
    for thread in node._health._threads:
        thread.join()


async def test_a_sync_check_that_exits_is_not_reported_as_hanging():
    async with node_named("a", bind="inproc://a", health_check=sys.exit) as node:
        assert "raised SystemExit" in node.why_not_ready
    for thread in node._health._threads:
        thread.join()


def test_a_check_must_be_a_function():
    with pytest.raises(ConfigError, match="health_check"):
        MeshNode("shop", port=0, health_check=True)


CALLER = """
import asyncio, sys
from holon_actors.mesh import Router, StaticDiscovery

async def main():
    async with Router(discovery=StaticDiscovery(sys.argv[1:])) as router:
        print(*{await router.call("where", 0) for _ in range(20)})

asyncio.run(main())
"""


@pytest.mark.system
async def test_a_router_of_the_previous_release_avoids_an_unhealthy_node(previous_release):
    async with node_named("a", port=0, health_check=raises) as a, node_named("b", port=0) as b:
        command = [sys.executable, "-P", "-c", CALLER, a.endpoint, b.endpoint]
        caller = await asyncio.create_subprocess_exec(
            *command, env=previous_release.environment, stdout=asyncio.subprocess.PIPE
        )
        assert await caller.communicate() == (b"b\n", None)
