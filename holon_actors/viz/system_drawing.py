"""Draws running systems: the supervision tree, the mesh, and a Raft group.

The functions take plain values, as the command line gets them from other machines.

The *mesh* is a network of processes, its *nodes*, which offer flows to each other as *services*. An
*endpoint* is one service on one node.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any

from holon_actors.viz.drawing import Arrow, Box, Drawing, Subgraph, one_line

if TYPE_CHECKING:
    from holon_actors.actors.admin.messages import ActorRow
    from holon_actors.actors.kernel.snapshot import ActorSnapshot

# Mermaid draws at most 500 arrows, and the two guardians need one each.
_ACTORS_MAX = 498
_SERVICES_MAX = 500  # A picture with more services would be unreadable.
_GOOD = "#d9f2d9"
_BUSY = "#fff0d9"
_BAD = "#ffb3b3"


def draw_actors(
    system: str, actors: Sequence[ActorRow | ActorSnapshot], strategies: Mapping[str, str | None]
) -> Drawing:
    """Return the supervision tree: an arrow leads from each parent to its children. `strategies`
    has the supervision of parents, by their paths.
    """
    ids = {"": "n0"}  # The ids of the boxes, by path. The system itself has the empty path.
    boxes = [Box("n0", (one_line(system),))]
    arrows = []

    def add_box(path: str, lines: Iterable[str], fill: str = "") -> None:
        parent = path.rpartition("/")[0]
        ids[path] = f"n{len(ids)}"
        boxes.append(Box(ids[path], tuple(lines), fill=fill))
        arrows.append(Arrow(ids[parent], ids[path]))

    for actor in actors[:_ACTORS_MAX]:
        # The guardians /user and /system are not among the actors, but their children need them.
        for ancestor in _ancestors(actor.path):
            if ancestor not in ids:
                add_box(ancestor, [_name_in(ancestor)])
        lines = _actor_lines(actor, strategies.get(actor.path))
        add_box(actor.path, lines, _actor_fill(actor))
    if len(actors) > _ACTORS_MAX:
        boxes.append(Box("more", (f"and {len(actors) - _ACTORS_MAX} more",)))
    return Drawing(one_line(system), Subgraph("all", "actors", tuple(boxes)), tuple(arrows))


def _ancestors(path: str) -> Iterator[str]:
    """Yield the paths above an actor's, outermost first."""
    segments = path.split("/")
    for end in range(2, len(segments)):
        yield "/".join(segments[:end])


def _name_in(path: str) -> str:
    *_, name = path.split("/")
    return one_line(name)


def _actor_lines(actor: ActorRow | ActorSnapshot, strategy: str | None) -> Iterator[str]:
    yield _name_in(actor.path)
    kind = getattr(actor, "kind", "")
    if kind:
        yield one_line(kind)
    facts = []
    if actor.state != "running":
        facts.append(actor.state)
    if actor.mailbox_depth:
        facts.append(f"{actor.mailbox_depth} unread")
    if actor.restarts:
        facts.append(f"restarts: {actor.restarts}")
    if facts:
        yield one_line(", ".join(facts))
    if strategy:
        yield one_line(f"{strategy}")


def _actor_fill(actor: ActorRow | ActorSnapshot) -> str:
    if actor.state != "running":
        return _BAD
    return _BUSY if actor.restarts or actor.mailbox_depth else ""


def draw_mesh(title: str, services: Iterable[Mapping[str, Any]]) -> Drawing:
    """Return the mesh: an arrow leads from each service to the nodes that have it. `services` is
    what `Router.describe()` returns.
    """
    flows: list[Box] = []
    nodes: dict[str, Box] = {}
    arrows = []
    for number, service in enumerate(islice(services, _SERVICES_MAX)):
        lines = [one_line(service["name"])]
        if service["calls"] == 1:
            lines.append("1 call")
        elif service["calls"]:
            lines.append(f"{service['calls']} calls")
        flows.append(Box(f"s{number}", tuple(lines)))
        for endpoint in service["endpoints"]:
            node = nodes.setdefault(endpoint["instance"], _node_box(f"n{len(nodes)}", endpoint))
            label = "" if endpoint["health"] == "ok" else one_line(endpoint["health"])
            arrows.append(Arrow(f"s{number}", node.id, label))
    items = (
        Subgraph("services", "services", tuple(flows)),
        Subgraph("nodes", "nodes", tuple(nodes.values())),
    )
    return Drawing(one_line(title), Subgraph("mesh", one_line(title), items), tuple(arrows))


def draw_node(node: Mapping[str, Any]) -> Drawing:
    """Return the mesh as one of its nodes sees it, with the flows that the node itself has. `node`
    is what `MeshNode.describe()` returns.
    """
    own_endpoint = {key: node[key] for key in ("instance", "node", "address")}
    own_endpoint["health"] = "ok" if node["ready"] else node.get("health", "draining")
    services = {service["name"]: service for service in node["services"]}
    for flow in node["flows"]:
        service = services.get(flow["name"], {"calls": 0, "endpoints": []})
        other_endpoints = [
            endpoint
            for endpoint in service["endpoints"]
            if endpoint["instance"] != node["instance"]
        ]
        services[flow["name"]] = {
            "name": flow["name"],
            "calls": service["calls"] + flow["calls"],
            "endpoints": [own_endpoint, *other_endpoints],
        }
    return draw_mesh(f"mesh as {node['node']} sees it", services.values())


def _node_box(name: str, endpoint: Mapping[str, Any]) -> Box:
    lines = (endpoint["node"], endpoint["instance"], endpoint["address"])
    fill = _GOOD if endpoint["health"] == "ok" else _BAD
    return Box(name, tuple(one_line(str(line)) for line in lines), fill=fill)


def draw_raft(status: Mapping[str, Any]) -> Drawing:
    """Return a Raft group as one member knows it: arrows lead from the leader to the others.
    `status` has the fields of `RaftStatus`.
    """
    members = status["members"]
    ids = {member["name"]: f"n{number}" for number, member in enumerate(members)}
    leader = ids.get(status["leader"])
    boxes = []
    arrows = []
    for member in members:
        box_id = ids[member["name"]]
        boxes.append(_member_box(box_id, member, is_leader=box_id == leader))
        if leader is not None and box_id != leader:
            arrows.append(Arrow(leader, box_id, one_line(member["state"])))
    if leader is None:
        boxes.append(Box("none", ("no leader is known",), fill=_BAD))
    title = f"{status['group']}: term {status['term']}, committed {status['commit_index']}"
    frame = Subgraph("group", one_line(title), tuple(boxes))
    return Drawing(one_line(status["group"]), frame, tuple(arrows))


def _member_box(box_id: str, member: Mapping[str, Any], *, is_leader: bool) -> Box:
    if is_leader:
        role = "leader"
    elif member["voter"]:
        role = "follower"
    else:
        role = "learner"
    position = f", log to {member['match']}" if member["match"] >= 0 else ""
    lines = (member["name"], member["address"], f"{role}{position}")
    return Box(box_id, tuple(map(one_line, lines)), fill=_GOOD if is_leader else "")
