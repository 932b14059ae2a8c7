"""Draws running systems: the supervision tree, the mesh, and a Raft group.

The functions take plain values, as the command line gets them from other machines.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Protocol

from holon_actors.viz.drawing import Arrow, Box, Drawing, Subgraph, one_line

_ACTORS_MAX = 500  # more fit on no picture
_GOOD, _BUSY, _BAD = "#d9f2d9", "#fff0d9", "#ffb3b3"


class ActorFacts(Protocol):
    """The facts of an actor that are drawn. `ActorSnapshot` and `ActorRow` have them."""

    @property
    def path(self) -> str: ...
    @property
    def state(self) -> str: ...
    @property
    def mailbox_depth(self) -> int: ...
    @property
    def restarts(self) -> int: ...


def draw_actors(
    system: str, actors: Sequence[ActorFacts], strategies: Mapping[str, str | None]
) -> Drawing:
    """Return the supervision tree: an arrow leads from each parent to its children. `strategies`
    has the supervision of parents, by their paths.
    """
    ids = {"": "n0"}
    boxes, arrows = [Box("n0", (one_line(system),))], []
    for actor in actors[:_ACTORS_MAX]:
        parent, _, name = actor.path.rpartition("/")
        missing = [] if parent in ids else list(_parents_in(parent, ids))
        for path in (*missing, actor.path):
            ids[path] = f"n{len(ids)}"
            above = path.rpartition("/")[0]
            arrows.append(Arrow(ids[above], ids[path]))
            if path != actor.path:  # /user and /system are no actors that users see
                boxes.append(Box(ids[path], (one_line(path.rpartition("/")[2]),)))
        boxes.append(
            Box(
                ids[actor.path],
                tuple(_actor_lines(name, actor, strategies.get(actor.path))),
                fill=_actor_fill(actor),
            )
        )
    if len(actors) > _ACTORS_MAX:
        boxes.append(Box("more", (f"and {len(actors) - _ACTORS_MAX} more",)))
    return Drawing(one_line(system), Subgraph("all", "actors", tuple(boxes)), tuple(arrows))


def _parents_in(path: str, known: Mapping[str, str]) -> Iterator[str]:
    """Yield the unknown paths down to `path`, outermost first."""
    segments = path.split("/")
    for end in range(2, len(segments) + 1):
        if (above := "/".join(segments[:end])) not in known:
            yield above


def _actor_lines(name: str, actor: ActorFacts, strategy: str | None) -> Iterator[str]:
    yield one_line(name)
    kind = getattr(actor, "kind", "")
    if kind:
        yield one_line(kind)
    facts = [] if actor.state == "running" else [actor.state]
    facts += [f"{actor.mailbox_depth} unread"] if actor.mailbox_depth else []
    facts += [f"restarts: {actor.restarts}"] if actor.restarts else []
    if facts:
        yield one_line(", ".join(facts))
    if strategy:
        yield one_line(f"{strategy}")


def _actor_fill(actor: ActorFacts) -> str:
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
    for number, service in enumerate(islice(services, _ACTORS_MAX)):
        lines = [one_line(service["name"])]
        if service["calls"]:
            lines.append("1 call" if service["calls"] == 1 else f"{service['calls']} calls")
        flows.append(Box(f"s{number}", tuple(lines)))
        for endpoint in service["endpoints"]:
            node = nodes.setdefault(endpoint["instance"], _node_box(f"n{len(nodes)}", endpoint))
            healthy = endpoint["health"] == "ok"
            arrows.append(
                Arrow(f"s{number}", node.id, "" if healthy else one_line(endpoint["health"]))
            )
    items = (
        Subgraph("services", "services", tuple(flows)),
        Subgraph("nodes", "nodes", tuple(nodes.values())),
    )
    return Drawing(one_line(title), Subgraph("mesh", one_line(title), items), tuple(arrows))


def draw_node(found: Mapping[str, Any]) -> Drawing:
    """Return the mesh as one of its nodes sees it, with the flows that the node itself has. `found`
    is what `MeshNode.describe()` returns.
    """
    health = "ok" if found["ready"] else "draining"
    itself = {key: found[key] for key in ("instance", "node", "address")} | {"health": health}
    services = {service["name"]: service for service in found["services"]}
    for flow in found["flows"]:
        known = services.get(flow["name"], {"calls": 0, "endpoints": []})
        others = [each for each in known["endpoints"] if each["instance"] != found["instance"]]
        services[flow["name"]] = {
            "name": flow["name"],
            "calls": known["calls"] + flow["calls"],
            "endpoints": [itself, *others],
        }
    return draw_mesh(f"mesh as {found['node']} sees it", services.values())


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
    boxes, arrows = [], []
    for member in members:
        leads = ids[member["name"]] == leader
        role = "leader" if leads else "follower" if member["voter"] else "learner"
        position = f", log to {member['match']}" if member["match"] >= 0 else ""
        lines = (member["name"], member["address"], f"{role}{position}")
        shown = tuple(one_line(line) for line in lines)
        boxes.append(Box(ids[member["name"]], shown, fill=_GOOD if leads else ""))
        if leader is not None and not leads:
            arrows.append(Arrow(leader, ids[member["name"]], one_line(member["state"])))
    if leader is None:
        boxes.append(Box("none", ("no leader is known",), fill=_BAD))
    title = one_line(
        f"{status['group']}: term {status['term']}, committed {status['commit_index']}"
    )
    return Drawing(one_line(status["group"]), Subgraph("group", title, tuple(boxes)), tuple(arrows))
