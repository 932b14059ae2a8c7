"""Reads the members of the cluster in the form that the core of keyed actors takes."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from holon_actors.actors.cluster import quorum
from holon_actors.actors.cluster.member_state import MemberState
from holon_actors.actors.keyed.core.environment import Members, NodeId
from holon_actors.actors.keyed.core.new_cluster import compute_findable_since
from holon_actors.actors.remote.endpoints import endpoint_url

if TYPE_CHECKING:
    from holon_actors.actors.cluster.membership import Membership
    from holon_actors.actors.system import ActorSystem

# A system that does not listen is a cluster of one, with this in place of an address.
_NO_ADDRESS = ""


class MemberReader:
    """Returns the same `Members` for as long as nothing has changed."""

    def __init__(self, system: ActorSystem) -> None:
        self._system = system
        self._version: tuple[object, ...] | None = None
        self._states: dict[str, MemberState] = {}
        # The absent seeds of a voter, if they are half of all or more, as of the last `read`.
        self.lacking_seeds: list[str] = []
        me = NodeId(_NO_ADDRESS, system.incarnation)
        self._members = Members(
            me, True, (me,), (me,), {me.address: (me.incarnation, "alive")}, -math.inf
        )

    def read(self) -> Members:
        """Return the present members."""
        membership = self._system.cluster._membership
        if membership is None:
            return self._members
        me = membership.me
        history = membership.history
        farewells = membership.farewells
        version = (
            membership.version,
            me,
            history.is_joining,
            history.joined_at,
            history.met_seeds_at,
            history.seeds,
            farewells,
        )
        if version != self._version:
            self._version = version
            self._members = self._convert(membership)
        return self._members

    def find_state(self, address: str) -> MemberState | None:
        """Return the member at an address, as of the last `read`."""
        return self._states.get(address)

    def is_voter(self, address: str) -> bool:
        """Return whether a voter is listed at an address, in whatever state."""
        self.read()
        if address not in self._states:
            return False
        return endpoint_url(address) not in self._system.cluster._find_non_voters()

    def format_node(self, node: NodeId) -> str:
        """Return a node as messages name it."""
        state = self._states.get(node.address)
        return node.address if state is None else f"{state.name}@{node.address}"

    def _convert(self, membership: Membership) -> Members:
        me = membership.me
        states = membership.list_states()
        self._states = {state.address: state for state in states}
        non_voters = membership.find_non_voters()
        present = [state for state in states if state.present]
        voters = [state for state in present if endpoint_url(state.address) not in non_voters]
        with_vote = quorum.voters(voters)
        voter_ids = tuple(NodeId(state.address, state.incarnation) for state in voters)
        if membership.is_voter:
            lacking = membership.history.list_lacking_seeds({state.address for state in present})
            self.lacking_seeds = [endpoint_url(address) for address in lacking]
        findable_since = compute_findable_since(membership.history)
        # A node that has asked to join a cluster must not serve keys as a cluster of its own.
        is_outside = membership.history.is_joining and len(present) < 2
        return Members(
            me=NodeId(me.address, me.incarnation),
            is_member=me.present and not is_outside,
            voters=voter_ids,
            voters_with_vote=tuple(voter for voter in voter_ids if voter.address in with_vote),
            states={state.address: (state.incarnation, state.state) for state in states},
            findable_since=self._system._dispatcher.lease_clock.convert_to_latest(findable_since),
            farewells=frozenset(map(NodeId._make, membership.farewells.items())),
        )
