"""The rules for votes: which members have one, and how many votes declare a member down.

A gossip protocol has no consensus on membership. Two sides of a partition cannot declare each
other down because a minority cannot turn itself into a majority:

- The majority is counted over all members that are not known to be gone, voters or not. News of a
  member can only raise the majority.
- A new member gets a vote when a majority of the voters has seen it. New members on the smaller
  side of a partition therefore do not help the minority.
- A restarted node counts as new, because it may have forgotten a confirmation that it gave.
- If no member has a vote, as in a new cluster, all members have one.

A *suspect* is a member that has failed to reply, and its *accusers* are the members that have voted
against it. The *witnesses* of a new member are the voters that have seen it. An *incarnation* is a
number that grows each time a node starts or rejoins. The *stamp* of a vote is a counter of its
accuser.
"""

import math
from collections.abc import Collection, Mapping

from holon_actors.actors.cluster.member_state import MemberState
from holon_actors.actors.cluster.settings import SwimSettings


def majority(members: int) -> int:
    """Return the smallest number that is more than half of `members`."""
    return members // 2 + 1


def voters(present: Collection[MemberState]) -> set[str]:
    """Return the addresses of the members that have a vote."""
    voting = {member.address for member in present if member.voter}
    return voting or {member.address for member in present}


def admitted(member: MemberState, voting: set[str]) -> bool:
    """Return True if enough voters have seen a new member."""
    witnesses = sum(witness in voting for witness in member.witnesses)
    return witnesses >= majority(len(voting))


def tally(
    member: MemberState, present: Mapping[str, MemberState], voting: set[str]
) -> tuple[list[str], int]:
    """Return the accusers whose votes against a suspect are valid, and the number of votes needed.

    A vote is valid if the accuser is a voter, is not the suspect, and voted in its present
    incarnation. Stamps start at the incarnation, so an older vote has a lower stamp.
    """
    valid = [
        vote
        for vote in member.votes
        if vote.accuser in voting
        and vote.accuser != member.address
        and vote.stamp >= present[vote.accuser].incarnation
    ]
    members = max([len(present), *(vote.members for vote in valid)])
    return [vote.accuser for vote in valid], majority(members)


def suspicion_time(accusers: int, needed: int, able: int, settings: SwimSettings) -> float:
    """Return the seconds that a suspect has to refute, once a majority accuses it.

    The time is longest at a bare majority, and shortest when all `able` voters accuse the suspect.
    It shrinks logarithmically between the two, as in Lifeguard (Dadgar, Phillips, Currey 2018,
    section IV-B). It grows with the size of the cluster, as gossip takes longer to spread.
    """
    shortest_s = settings.suspicion_min_s * max(1.0, math.log10(max(1, able)))
    longest_s = shortest_s * settings.suspicion_max_factor

    # The agreement goes from 0 at a bare majority to 1 when all voters accuse.
    extra_votes = accusers - needed
    possible_extra_votes = able - needed
    agreement = 1.0
    if possible_extra_votes > 0:
        agreement = min(1.0, math.log(extra_votes + 1) / math.log(possible_extra_votes + 1))
    return longest_s - (longest_s - shortest_s) * agreement
