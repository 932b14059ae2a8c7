"""The description of another system that `ActorSystem.connect` returns."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.actors.remote.peer.Peer")
@dataclass(frozen=True, slots=True)
class Peer:
    """The system at an endpoint: name, endpoint in the addresses of its actors, and incarnation, a
    number that grows with every start.
    """

    name: str
    endpoint: str
    incarnation: int
