"""The public view of a member of the cluster."""

from __future__ import annotations

from dataclasses import dataclass, field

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
    - `state` is "alive", "suspect" (it did not reply to a probe), "left" (by its own decision) or
      "down" (declared by a majority, or by a call of `Cluster.down`).
    - `incarnation` grows with each start of the node, and when the node rejoins after it has left
      or was down.
    - `version` is the node's `holon_actors.__version__`, or None for a node of 0.1.0. Nodes of
      0.1.0 do not pass versions on, so it is also None for a few heartbeats if this node has only
      heard of the member through one of them. Comparisons of members ignore it.
    """

    name: str
    address: str | None
    state: State
    incarnation: int
    # Left out of simulation traces, so that a fingerprint does not change with each release.
    version: str | None = field(default=None, compare=False, metadata={"traced": False})

    def __str__(self) -> str:
        return f"{self.name} at {self.address} ({self.state})"


def member_of(record: MemberRecord) -> Member:
    """Return the public view of a record."""
    address = endpoint_url(record.address)
    return Member(record.name, address, record.state, record.incarnation, record.version)
