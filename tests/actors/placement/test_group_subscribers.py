"""Subscribers of groups that restart, here or on a host."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import Actor, GroupJoined, Remote, remotable
from holon_actors.testing import Simulation
from tests.actors.placement.kit import Scene


@remotable
class Roster(Actor):
    def __init__(self, is_of_cluster: bool) -> None:
        self.groups = self.system.cluster.groups if is_of_cluster else self.system.groups
        self.paths: list[str] = []

    def started(self) -> None:
        self.groups.subscribe("printers", self.ref)

    def receive(self, message: Any, sender: Any) -> list[str]:
        if isinstance(message, GroupJoined):
            self.paths.append(message.ref.path)
        elif message == "fail":
            raise ValueError(message)
        elif message == "stop soon":
            self.schedule(1.0, "stop")
        elif message == "stop":
            self.stop()
        return self.paths


@pytest.mark.parametrize(
    ("is_of_cluster", "dispatcher"), [(False, "loop"), (True, "loop"), (True, Remote())]
)
def test_a_restarted_subscriber_gets_the_members(is_of_cluster: bool, dispatcher: Any) -> None:
    async def scenario(sim: Simulation) -> None:
        home = await Scene(sim).start("a")
        groups = home.cluster.groups if is_of_cluster else home.groups
        groups.join("printers", home.spawn(Actor, name="laser"))
        roster = home.spawn(Roster, is_of_cluster, dispatcher=dispatcher)
        for _ in range(3):
            await asyncio.sleep(3)
            assert await roster.ask("list") == ["/user/laser"]
            roster.tell("fail")

    Simulation().run(scenario)


def test_a_subscription_ends_with_its_instance_even_if_home_is_out_of_reach() -> None:
    async def scenario(sim: Simulation) -> None:
        scene = Scene(sim)
        home = await scene.start("a")
        await home.spawn(Roster, is_of_cluster=True, dispatcher=Remote()).ask("stop soon")
        sim.network.isolate("a")
        await asyncio.sleep(1.5)
        assert scene.hosts["a"].cluster.groups._groups == {}

    Simulation().run(scenario)
