"""The registry of `prometheus-client` for an actor system."""

from __future__ import annotations

import asyncio

import pytest
from prometheus_client import Counter, generate_latest

from holon_actors import Actor, ActorRef, ActorSystem, Engine, flow
from holon_actors.integrations.http import HttpServer
from holon_actors.viz import metrics_registry


class Idle(Actor):
    """Handles nothing."""

    def receive(self, message: object, sender: ActorRef[object] | None) -> None:
        """Take any message."""


@flow
def double(x: int) -> int:
    return 2 * x


async def test_the_registry_has_what_runs_on_the_system_now() -> None:
    async with ActorSystem("shop") as system, Engine(system=system, name="tills") as engine:
        registry = metrics_registry(system)
        system.spawn(Idle)
        await engine.execute(double, 2)
        assert registry.get_sample_value("holon_actors", {"actor": "Idle"}) == 1
        ended = {"engine": "tills", "outcome": "succeeded"}
        assert registry.get_sample_value("holon_engine_executions_total", ended) == 1
        assert metrics_registry(system) is registry


async def test_each_system_has_a_registry_of_its_own() -> None:
    async with ActorSystem("one") as one, ActorSystem("other") as other:
        one.spawn(Idle)
        assert metrics_registry(one) is not metrics_registry(other)
        idle = {"actor": "Idle"}
        assert metrics_registry(one).get_sample_value("holon_actors", idle) == 1
        assert metrics_registry(other).get_sample_value("holon_actors", idle) is None


async def test_another_thread_may_scrape_the_registry() -> None:
    async with ActorSystem("one") as system:
        system.spawn(Idle)
        text = await asyncio.to_thread(generate_latest, metrics_registry(system))
        assert b'holon_actors{actor="Idle"} 1.0' in text


@pytest.mark.system
async def test_metrics_of_the_program_are_shown_by_its_servers_too() -> None:
    async with ActorSystem("shop") as system, Engine(system=system) as engine:
        sold = Counter("shop_sold", "Things sold.", registry=metrics_registry(system))
        sold.inc(3)
        async with HttpServer(flows=[double], engine=engine) as server:
            lines = server.metrics().splitlines()
        assert "shop_sold_total 3.0" in lines
        assert 'holon_actors{actor="EngineActor"} 1' in lines
        assert lines.count("# TYPE holon_flow_calls_total counter") == 1
