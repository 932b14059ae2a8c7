"""Reads the state of a running system in this process, and draws it for `visualize`."""

from dataclasses import asdict
from typing import Any

from holon_actors.actors import ActorSystem
from holon_actors.distributed.consensus import RaftGroup
from holon_actors.errors import ConfigError
from holon_actors.mesh import MeshNode, Router
from holon_actors.viz.drawing import Drawing
from holon_actors.viz.system_drawing import draw_actors, draw_mesh, draw_node, draw_raft


def view_of(subject: object) -> tuple[Drawing, Any]:
    """Return the diagram of a system, mesh or Raft group, and what it shows as data. Raises
    `ConfigError` for anything else.
    """
    match subject:
        case ActorSystem():
            actors = subject.snapshot()
            strategies = {actor.path: actor.supervision for actor in actors}
            return draw_actors(subject.name, actors, strategies), list(map(asdict, actors))
        case MeshNode():
            node = subject.describe()
            return draw_node(node), node
        case Router():
            services = subject.describe()
            return draw_mesh("mesh", services), services
        case RaftGroup():
            status = asdict(subject.status())
            return draw_raft(status), status
    raise ConfigError(
        f"visualize({subject!r}): expected a flow, actor system, mesh node or Raft group"
    )
