"""The parts that actors of Holon describe themselves, asked of real ones."""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from holon_actors import ActorSystem, Engine, flow
from holon_actors.actors import Actor
from holon_actors.distributed import Coordinator
from holon_actors.distributed.consensus import RaftGroup
from holon_actors.distributed.consensus.machines import KeyValue
from holon_actors.mesh import MeshNode
from holon_actors.viz.dashboard.parts import KINDS, PartsReader
from holon_actors.viz.dashboard.routes import OwnSystem


@flow
def double(number: int) -> int:
    return 2 * number


@pytest.mark.parametrize("part", KINDS)
def test_the_classes_are_where_they_are_looked_for(part: str) -> None:
    kind, question, arguments = KINDS[part]
    module, _, name = kind.rpartition(".")
    assert issubclass(getattr(import_module(module), name), Actor)
    module, _, name = question.partition(":")
    assert getattr(import_module(module), name)(*arguments)


async def read(system: ActorSystem) -> dict[str, Any]:
    return await PartsReader(OwnSystem(system), system.loop.time).read()


async def test_a_system_without_parts_has_empty_lists(shop: ActorSystem) -> None:
    parts = await read(shop)
    assert {name: parts[name] for name in KINDS} == {name: [] for name in KINDS}
    assert parts["system"]["name"] == "shop"


async def test_an_engine_tells_of_its_flows(shop: ActorSystem) -> None:
    async with Engine(system=shop, name="orders") as engine:
        reader = PartsReader(OwnSystem(shop), iter(range(0, 1_000, 10)).__next__)
        await reader.read()
        await engine.execute(double, 2)
        (answer,) = (await reader.read())["flows"]
        assert answer["found"]["name"] == "orders"
        assert answer["found"]["flows"][0]["name"] == "double"


@pytest.mark.system
async def test_a_node_tells_of_its_mesh() -> None:
    async with MeshNode(name="calculator", port=0, flows=[double]) as node:
        (answer,) = (await read(node.system))["mesh"]
    assert [each["name"] for each in answer["found"]["flows"]] == ["double"]


@pytest.mark.system
async def test_a_coordinator_tells_of_its_jobs() -> None:
    async with Coordinator(bind="tcp://127.0.0.1:0") as coordinator:
        await coordinator.submit(double, 1, id="job-1")
        (answer,) = (await read(coordinator.system))["jobs"]
    assert [job["id"] for job in answer["found"]] == ["job-1"]


async def test_a_member_tells_of_its_group(tmp_path: Path) -> None:
    members = {"a": f"ipc://{tmp_path}/a.sock"}
    async with RaftGroup("a", members, KeyValue(), tmp_path) as group:
        (answer,) = (await read(group.system))["raft"]
    assert (answer["found"]["group"], answer["found"]["node"]) == ("raft", "a")
