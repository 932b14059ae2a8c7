"""Pictures of running systems: the supervision tree, the mesh and a Raft group."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from holon_actors import Actor, ActorSystem, flow
from holon_actors.distributed.consensus import RaftGroup
from holon_actors.distributed.consensus.machines.counter import Add, Counter
from holon_actors.errors import ConfigError
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.viz import visualize
from holon_actors.viz.drawing import Arrow, Subgraph
from holon_actors.viz.system_drawing import draw_actors, draw_raft


class Parent(Actor):
    def receive(self, message: Any, sender: Any) -> Any:
        return self.spawn(Parent, name=str(message)).path


@flow
def add(x: int, y: int) -> int:
    return x + y


async def test_the_supervision_tree_leads_from_parents_to_children() -> None:
    async with ActorSystem("shop") as system:
        top = system.spawn(Parent, name="top")
        await top.ask("low")
        drawing = draw_actors(system.name, system.snapshot(), {})
        assert isinstance(drawing.item, Subgraph)
        ids = {box.lines[0]: box.id for box in drawing.item.items if hasattr(box, "lines")}
        assert Arrow(ids["top"], ids["low"]) in drawing.arrows
        assert Arrow(ids["user"], ids["top"]) in drawing.arrows
        assert Arrow(ids["shop"], ids["user"]) in drawing.arrows
        assert 'label="top\\nOneForOne"' in visualize(system)
        rows = json.loads(visualize(system, "json"))
        assert [row["path"] for row in rows][:2] == ["/user/top", "/user/top/low"]
        with pytest.raises(ConfigError, match="trace="):
            visualize(system, trace=[])


@pytest.mark.system
async def test_the_mesh_leads_from_services_to_nodes() -> None:
    async with MeshNode(name="calculator", flows={"add": add}, port=0) as node:
        router = Router(discovery=StaticDiscovery([node.endpoint]))
        async with router:
            assert await router.call("add", {"x": 1, "y": 2}) == 3
            text = visualize(router, "mermaid")
        assert 's0["add<br/>1 call"]' in text
        assert "s0 --> n0" in text
        assert "calculator" in text
        assert json.loads(visualize(node, "json"))["node"] == "calculator"
        assert 's0["add<br/>1 call"]' in visualize(node, "mermaid")


async def test_a_raft_group_leads_from_the_leader_to_the_others(tmp_path: Path) -> None:
    members = {"one": f"ipc://{tmp_path}/one"}
    async with RaftGroup("one", members, Counter(), data_dir=tmp_path / "data") as group:
        await group.propose(Add(1), timeout=30)
        assert "leader, log to" in visualize(group, "dot")
    member = {"address": "a", "voter": True, "state": "replicate", "match": 5}
    members_known = [member | {"name": name} for name in ("a", "b")]
    status = {"group": "g", "term": 2, "commit_index": 5, "members": members_known}
    assert draw_raft(status | {"leader": "b"}).arrows == (Arrow("n1", "n0", "replicate"),)
    assert draw_raft(status | {"leader": ""}).arrows == ()


def test_anything_else_is_refused() -> None:
    with pytest.raises(ConfigError, match="a flow, actor system, mesh node or Raft group"):
        visualize(5)  # type: ignore[arg-type]
