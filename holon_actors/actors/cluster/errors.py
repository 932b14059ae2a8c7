"""The errors of cluster membership."""

from holon_actors.actors.errors import ActorError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.actors.cluster.errors.ClusterError")
class ClusterError(ActorError):
    """Base of the errors of cluster membership."""


@wire_named("holon_actors.actors.cluster.errors.ClusterUnreachable")
class ClusterUnreachable(ClusterError, ConnectionError):
    """The seed did not respond in time.

    Try another seed, or check that the seed runs and accepts this node. `seed` is the endpoint (or
    several, with commas), `timeout_s` the timeout in seconds, and `reason` the last failure.
    """

    def __init__(self, seed: str, timeout_s: float, reason: str = "no response") -> None:
        super().__init__(f"no cluster at {seed}: {reason} within {timeout_s:g} s")
        self.seed = seed
        self.timeout_s = timeout_s
        self.reason = reason


@wire_named("holon_actors.actors.cluster.errors.UnknownMember")
class UnknownMember(ClusterError, LookupError):
    """No member, or more than one, has this name: use an address from `members`.

    `candidates` has the addresses of the members that match.
    """

    def __init__(self, name: str, candidates: tuple[str, ...]) -> None:
        if candidates:
            text = f"{name!r} matches several members; use one of {', '.join(candidates)}"
        else:
            text = f"no member of this cluster matches {name!r}"
        super().__init__(text)
        self.name = name
        self.candidates = candidates


@wire_named("holon_actors.actors.cluster.errors.InvalidGossip")
class InvalidGossip(ClusterError, ValueError):
    """A node sent an invalid membership message, which was ignored as a whole.

    `source` is the address of the sender.
    """

    def __init__(self, source: str, reason: str) -> None:
        super().__init__(f"membership message from {source}: {reason}")
        self.source = source
        self.reason = reason
