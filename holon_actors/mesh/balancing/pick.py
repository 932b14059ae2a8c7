"""The choice of an endpoint for one call."""

from __future__ import annotations

from holon_actors.mesh.balancing.endpoint import Endpoint
from holon_actors.mesh.balancing.member import Member

__all__ = ["Pick"]


class Pick:
    """An endpoint that was chosen for one call. Pass the outcome to `Balancer.report`."""

    __slots__ = ("is_probe", "member", "sent_at")

    def __init__(self, member: Member, sent_at: float, is_probe: bool) -> None:
        self.member = member
        self.sent_at = sent_at
        self.is_probe = is_probe

    @property
    def endpoint(self) -> Endpoint:
        """Where the call goes."""
        return self.member.endpoint
