"""The table: what is news, what two tables have in common, and forgetting."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from holon_actors.actors.cluster.member_state import MemberState, Vote
from holon_actors.actors.cluster.member_table import MemberTable

B = MemberState("b", "B", 1)


def table(*member_states: MemberState) -> MemberTable:
    made = MemberTable(members_max=10)
    for member in member_states:
        if not member.present:  # The table has known the member before its end.
            made.learn(MemberState(member.address, member.name, member.incarnation), 0.0)
        made.learn(member, 0.0)
    return made


def test_only_news_is_news() -> None:
    known = table(B)
    assert known.learn(B, 1.0) is None
    assert known.learn(MemberState("b", "B", 1, refutation=1), 1.0) == B
    assert known.learn(B, 1.0) is None


@given(
    st.permutations(
        [B, MemberState("c", "C", 1), B.accused(Vote("c", 2, 3)), MemberState("d", "D", 4)]
    )
)
def test_tables_that_know_the_same_have_the_same_digest(news: list[MemberState]) -> None:
    assert table(*news).digest() == table(*sorted(news, key=lambda r: r.address)).digest()


def test_whatever_tables_differ_in_their_digests_differ() -> None:
    variants = [
        B,
        MemberState("b", "B", 2),
        MemberState("b", "B", 1, refutation=1),
        MemberState("b", "B", 1, voter=True),
        MemberState("b", "B", 1, witnesses=("c",)),
        B.accused(Vote("c", 1, 3)),
        B.accused(Vote("c", 2, 3)),
        B.accused(Vote("c", 1, 4)),
        B.ended("down"),
        B.ended("left"),
    ]
    assert len({table(variant).digest() for variant in variants}) == len(variants)


def test_a_suspicion_lasts_from_its_beginning_and_anew_after_a_refutation() -> None:
    known = table(B)
    known.learn(B.accused(Vote("c", 1, 3)), 5.0)
    known.learn(B.accused(Vote("d", 1, 3)), 6.0)
    assert known["b"].since == 5.0
    known.learn(MemberState("b", "B", 1, refutation=1).accused(Vote("c", 2, 3)), 9.0)
    assert known["b"].since == 9.0


def test_the_gone_fade_before_they_are_dropped() -> None:
    known = table(B, MemberState("c", "C", 1).ended("left"))
    assert known.forget(40.0, 100.0) == []
    assert len(known.member_states()) == 2
    assert known.forget(60.0, 100.0) == []
    assert known.member_states() == (B,)
    assert known.digest() == table(B).digest()
    assert "c" in known
    assert known.forget(100.0, 100.0) == ["c"]
    assert "c" not in known
    assert "b" in known


def test_news_of_who_fades_is_told_again() -> None:
    known = table(MemberState("c", "C", 1).ended("down"))
    known.forget(60.0, 100.0)
    known.learn(MemberState("c", "C", 2), 61.0)
    assert [member.incarnation for member in known.member_states()] == [2]


def test_a_time_of_absence_is_added_to_all_times() -> None:
    known = table(B)
    known["b"].quorum_since = 3.0
    known.shift(10.0)
    assert (known["b"].since, known["b"].quorum_since) == (10.0, 13.0)


def test_a_member_that_had_left_before_it_became_known_is_not_passed_on() -> None:
    joiner = MemberTable(members_max=10)
    down = MemberState("d", "D", 1).ended("down")
    joiner.learn(down, 0.0)
    joiner.learn(B.ended("left"), 0.0)
    assert "b" in joiner
    assert joiner.member_states() == (down,)

    returned = MemberState("b", "B", 2)
    joiner.learn(returned, 1.0)
    assert joiner.member_states() == (down, returned)


def test_a_leave_that_is_hearsay_is_gossiped_once_a_peer_has_missed_it() -> None:
    known = table()
    known.learn(B.ended("left"), 0.0)
    assert known.member_states() == ()
    known.learn(B, 1.0)
    assert known.member_states() == (B.ended("left"),)
