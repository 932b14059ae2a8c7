"""Decides which coordinator a client follows, when several claim to lead.

Each new leader of a group has a higher *epoch*, so a claim with a lower one is from a deposed
leader. The client must never follow that, as it would deny jobs that its successor has accepted.

But coordinators that start over with empty directories count from the first epoch again. They have
another *history*, and only the epochs of one history can be compared. A *rival* is a claim of
another history that waits until the client's present leader is gone.
"""

from collections.abc import Hashable

from holon_actors.distributed.messages import Leading


class LeaderClaims[Ref: Hashable]:
    """The claims that a client has received."""

    def __init__(self) -> None:
        self.followed = Leading(0)  # This claim stays here when its leader is gone.
        self.rivals: dict[Ref, Leading] = {}
        self._highest_epochs: dict[int, int] = {}  # by history

    def accept(self, claim: Leading, claimant: Ref, leader: Ref | None) -> bool:
        """Record a claim, and return whether to follow it. `leader` is the coordinator that the
        client follows now, if any.
        """
        followed = self.followed
        is_comparable = claim.history == followed.history
        highest = followed.epoch if is_comparable else self._highest_epochs.get(claim.history, 0)
        if claim.epoch < highest:
            return False
        self._highest_epochs[claim.history] = claim.epoch
        if leader is not None and leader != claimant:
            if claim.epoch <= followed.epoch:
                # Within one history, this is the same leader at its other address.
                if not is_comparable:
                    self.rivals[claimant] = claim
                return False
            if not is_comparable:
                self.rivals[leader] = followed  # That leader will not repeat its claim.
        self.followed = claim
        return True

    def withdraw(self, claimant: Ref) -> None:
        """Forget the claim of a coordinator that has stopped or stepped down."""
        self.rivals.pop(claimant, None)

    def take_rivals(self) -> list[tuple[Ref, Leading]]:
        """Remove the rivals, and return them with the highest epoch first."""
        rivals = sorted(self.rivals.items(), key=lambda rival: rival[1].epoch, reverse=True)
        self.rivals.clear()
        return rivals
