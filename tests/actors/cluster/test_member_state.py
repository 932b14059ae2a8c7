"""Member states: merging is a lattice, so neither order nor repetition of news matters."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from holon_actors.actors.cluster.member_state import FINAL, RANKS, MemberState, Vote, merge
from tests.support.soak import runs

NAMES = st.sampled_from(["a", "b", "c"])
VERSIONS = st.sampled_from([None, "0.2.0", "0.3.0"])


@st.composite
def member_states(draw: st.DrawFn) -> MemberState:
    state = draw(st.sampled_from(list(RANKS)))
    member = MemberState("s", "S", draw(st.integers(1, 2)), version=draw(VERSIONS))
    if state in FINAL:
        return member.ended(state)
    voter = draw(st.booleans())
    votes = {
        accuser: Vote(accuser, draw(st.integers(1, 3)), 3)
        for accuser in draw(st.sets(NAMES, min_size=1))
    }
    return MemberState(
        "s",
        "S",
        member.incarnation,
        draw(st.integers(0, 2)),
        state,
        voter,
        () if voter else tuple(sorted(draw(st.sets(NAMES)))),
        tuple(sorted(votes.values())) if state == "suspect" else (),
        member.version,
    )


@pytest.mark.slow
@given(member_states(), member_states())
def test_merging_does_not_depend_on_the_order(one: MemberState, other: MemberState) -> None:
    assert merge(one, other) == merge(other, one)


@settings(max_examples=runs(100, quick=20))
@given(member_states(), member_states(), member_states())
def test_merging_does_not_depend_on_the_grouping(
    a: MemberState, b: MemberState, c: MemberState
) -> None:
    assert merge(merge(a, b), c) == merge(a, merge(b, c))


@pytest.mark.slow
@given(member_states(), member_states())
def test_news_heard_again_is_no_news(one: MemberState, other: MemberState) -> None:
    merged = merge(one, other)
    assert merge(merged, one) == merge(merged, other) == merge(merged, merged) == merged


@pytest.mark.slow
@given(member_states(), member_states())
def test_an_incarnation_that_ended_never_lives_again(one: MemberState, other: MemberState) -> None:
    merged = merge(one, other)
    if not one.present and merged.incarnation == one.incarnation:
        assert not merged.present


def test_a_higher_refutation_clears_all_accusations() -> None:
    suspect = MemberState("s", "S", 1).accused(Vote("a", 5, 3))
    assert merge(suspect, MemberState("s", "S", 1, refutation=1)) == MemberState(
        "s", "S", 1, refutation=1
    )


def test_accusations_of_one_life_add_up() -> None:
    one = MemberState("s", "S", 1).accused(Vote("a", 5, 3))
    other = MemberState("s", "S", 1).accused(Vote("b", 9, 3))
    merged = merge(one, other)
    assert merged.state == "suspect"
    assert merged.votes == (Vote("a", 5, 3), Vote("b", 9, 3))


def test_a_later_vote_of_the_same_accuser_replaces_the_earlier() -> None:
    one = MemberState("s", "S", 1).accused(Vote("a", 5, 3))
    assert one.accused(Vote("a", 6, 2)).votes == (Vote("a", 6, 2),)


def test_a_restarted_member_replaces_even_one_that_is_down() -> None:
    down = MemberState("s", "S", 1, voter=True).ended("down")
    assert merge(down, MemberState("s", "S", 2)) == MemberState("s", "S", 2)


def test_a_restarted_member_has_to_be_given_a_vote_again() -> None:
    assert not merge(MemberState("s", "S", 1, voter=True), MemberState("s", "S", 2)).voter
