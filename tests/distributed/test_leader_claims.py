"""Which coordinator a client follows, when several claim to lead."""

import pytest

from holon_actors.distributed.client.leader_claims import LeaderClaims
from holon_actors.distributed.messages import Leading

OLD = 11
NEW = 22


def follow(events):
    """Return the leader after each event. A name alone says that this coordinator is gone."""
    claims = LeaderClaims()
    leader = None
    leaders = []
    for name, *claim in events:
        offers = []
        if claim:
            epoch, history = claim
            offers = [(name, Leading(epoch, history=history))]
        else:
            claims.withdraw(name)
            if name == leader:
                leader = None
                offers = claims.take_rivals()
        for claimant, leading in offers:
            if claims.accept(leading, claimant, leader):
                leader = claimant
        leaders.append(leader or "-")
    return "".join(leaders)


CASES = {
    "a successor": ([("a", 1, OLD), ("b", 2, OLD)], "ab"),
    "a deposed leader": ([("a", 2, OLD), ("b", 1, OLD), "a", ("b", 1, OLD)], "aa--"),
    "a second address": ([("a", 1, OLD), ("b", 1, OLD), "a"], "aa-"),
    "a link that returns": ([("a", 1, OLD), "a", ("a", 1, OLD)], "a-a"),
    "a new history": ([("a", 5, OLD), "a", ("b", 1, NEW)], "a-b"),
    "a new history before the loss is noticed": ([("a", 5, OLD), ("b", 1, NEW), "a"], "aab"),
    "the same with equal epochs": ([("a", 1, OLD), ("b", 1, NEW), "a"], "aab"),
    "a rival that is gone": ([("a", 5, OLD), ("b", 1, NEW), "b", "a"], "aaa-"),
    "a deposed rival": ([("a", 5, OLD), ("b", 2, NEW), ("c", 1, NEW), "b", "a"], "aaaa-"),
    "a rival with a successor": ([("a", 5, OLD), ("b", 1, NEW), ("c", 2, NEW), "a"], "aaac"),
    "an old leader that wakes up": ([("b", 1, NEW), ("a", 5, OLD), "a"], "bab"),
}


@pytest.mark.parametrize(("events", "leaders"), CASES.values(), ids=CASES)
def test_a_client_follows_a_new_history_but_no_deposed_leader(events, leaders):
    assert follow(events) == leaders
