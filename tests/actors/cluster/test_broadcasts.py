"""Changed member states are sent a bounded number of times, those sent least often first."""

from __future__ import annotations

from holon_actors.actors.cluster.broadcasts import BroadcastQueue


def test_news_is_dropped_after_enough_tellings() -> None:
    broadcasts = BroadcastQueue(spread=3)
    broadcasts.add("a")
    told = [broadcasts.take(5, members=9) for _ in range(5)]
    assert told == [["a"], ["a"], ["a"], [], []]


def test_larger_clusters_are_told_more_often() -> None:
    broadcasts = BroadcastQueue(spread=3)
    broadcasts.add("a")
    assert sum(bool(broadcasts.take(5, members=99)) for _ in range(20)) == 6


def test_the_least_told_goes_first() -> None:
    broadcasts = BroadcastQueue(spread=9)
    broadcasts.add("a")
    broadcasts.take(1, 9)
    broadcasts.add("b")
    assert broadcasts.take(1, 9) == ["b"]


def test_newer_news_about_the_same_member_is_told_from_the_beginning() -> None:
    broadcasts = BroadcastQueue(spread=2)
    broadcasts.add("a")
    broadcasts.take(1, 9)
    broadcasts.add("a")
    assert [broadcasts.take(1, 9) for _ in range(3)] == [["a"], ["a"], []]


def test_nothing_is_told_of_who_is_forgotten() -> None:
    broadcasts = BroadcastQueue(spread=2)
    broadcasts.add("a")
    broadcasts.drop("a")
    broadcasts.drop("a")
    assert not len(broadcasts)
