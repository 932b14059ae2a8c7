"""The description of another system that `ActorSystem.connect` returns."""

from dataclasses import dataclass

from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.actors.remote.peer.Peer")
@dataclass(frozen=True, slots=True)
class Peer:
    """Describes another node, as `ActorSystem.connect` found it.

    `endpoint` is the endpoint in the addresses of its actors. `incarnation` is a number that grows
    with every start of the node.
    """

    name: str
    endpoint: str
    incarnation: int
