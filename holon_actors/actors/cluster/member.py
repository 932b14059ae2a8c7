"""The public view of a member of the cluster."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.actors.cluster.record import MemberRecord, State
from holon_actors.actors.remote.endpoints import endpoint_url
from holon_actors.util.wire_names import wire_named

__all__ = ["Member", "member_of"]


@wire_named("holon_actors.actors.cluster.member.Member")
@dataclass(frozen=True, slots=True, order=True)
class Member:
    """A member of the cluster: one incarnation of one node.

    - `name` is the name of the node's system.
    - `address` is the endpoint at which other nodes reach the member, such as
      "tcp://127.0.0.1:7400", or None for this system if it does not listen.
    - `state` is "alive", "suspect" (a node got no answer from it), "left" (by its own decision) or
      "down" (declared by a majority, or by a call of `Cluster.down`).
    - `incarnation` grows with each start of the node, and when the node returns after it has left
      or was down.
    """

    name: str
    address: str | None
    state: State
    incarnation: int

    def __str__(self) -> str:
        return f"{self.name} at {self.address} ({self.state})"


def member_of(record: MemberRecord) -> Member:
    """Return the public view of a record."""
    return Member(record.name, endpoint_url(record.address), record.state, record.incarnation)
