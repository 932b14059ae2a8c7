"""What a page is sent, and how often."""

from __future__ import annotations

from typing import Any

import pytest

from holon_actors.actors.admin import (
    ActorChanges,
    LoopBlocked,
    Stack,
    StackFrame,
    SystemEvent,
    SystemEventPage,
    SystemLogLine,
    SystemLogPage,
)
from holon_actors.viz.dashboard.feed import PAUSE_MAX_S, PAUSE_S, Cursor, Feed, Look


def changes(table: str = "7-0.1", revision: int = 1, **values: Any) -> ActorChanges:
    given: dict[str, Any] = {"whole": False, "now": 1.0, "took_s": 0.0, "total": 0, "counts": {}}
    return ActorChanges(table=table, revision=revision, **(given | values))


def events(*numbers: int) -> SystemEventPage:
    return SystemEventPage(
        [SystemEvent(n, 0.5, "DeadLetter", "/user/a", "str") for n in numbers], 0, []
    )


def log(*numbers: int) -> SystemLogPage:
    return SystemLogPage([SystemLogLine(n, 1e9, "INFO", "shop", "open") for n in numbers])


def test_a_part_is_sent_only_when_it_has_changed() -> None:
    feed = Feed(Cursor())
    assert feed.news(Look(parts={"mesh": [1], "jobs": []}))["parts"] == {"mesh": [1], "jobs": []}
    assert "parts" not in feed.news(Look(parts={"mesh": [1], "jobs": []}))
    assert feed.news(Look(parts={"mesh": [1], "jobs": [2]}))["parts"] == {"jobs": [2]}


def test_the_cursor_moves_on_with_what_was_sent() -> None:
    feed = Feed(Cursor())
    feed.news(Look(actors=changes(revision=4), events=events(1, 2), log=log(5)))
    assert feed.cursor == Cursor("7-0.1", 4, 2, 5)
    feed.news(Look(actors=changes(revision=5), events=events(), log=log()))
    assert feed.cursor == Cursor("7-0.1", 5, 2, 5)
    feed.news(Look(error="away"))
    assert feed.cursor == Cursor("7-0.1", 5, 2, 5)
    assert Cursor.parse(str(feed.cursor)) == feed.cursor


@pytest.mark.parametrize(
    "text", ["", "x", "t,1,2", "t,1,2,3,4", "t,-1,2,3", "t,1,²,3", "t,1,2," + "9" * 5_000]
)
def test_anything_else_than_a_cursor_is_that_of_a_new_page(text: str) -> None:
    assert Cursor.parse(text) == Cursor()


def test_a_system_that_was_started_again_is_shown_anew() -> None:
    feed = Feed(Cursor("7-0.1", 40, 30, 20))
    assert not feed.news(Look(actors=changes("7-0.2")))["anew"]  # its table was only made again
    assert feed.cursor.event == 30
    assert feed.news(Look(actors=changes("8-0.1"), events=events(1)))["anew"]
    assert feed.cursor == Cursor("8-0.1", 1, 1, 0)


def test_all_kept_lines_are_sent_with_a_mark_for_the_others() -> None:
    feed = Feed(Cursor())
    news = feed.news(Look(events=events(*range(1, 401)), log=log(*range(101, 401))))
    assert (len(news["events"]), len(news["log"]), news["log"][0]) == (400, 301, {"missing": 100})
    assert (feed.cursor.event, feed.cursor.line) == (400, 400)


def test_a_new_page_has_actors_at_once_and_the_rest_right_after() -> None:
    feed = Feed(Cursor())
    assert not feed.wants_parts
    assert feed.news(Look(actors=changes()))["next"] == 0.0
    assert feed.wants_parts
    assert feed.news(Look(actors=changes()))["next"] == PAUSE_S


def test_looks_that_cost_much_are_rare() -> None:
    feed = Feed(Cursor())
    feed.news(Look())
    feed.news(Look(actors=changes(took_s=0.02)))
    assert feed.pause_s == PAUSE_S
    feed.news(Look(actors=changes(took_s=0.2)))
    assert feed.pause_s == pytest.approx(4.0)
    feed.news(Look(actors=changes(changed=[[1]] * 15_000)))
    assert feed.pause_s == pytest.approx(3.0)
    assert feed.news(Look(actors=changes(took_s=9.0)))["next"] == PAUSE_MAX_S


def test_the_page_learns_why_there_are_no_news() -> None:
    feed = Feed(Cursor())
    assert feed.news(Look())["trouble"] is None
    assert feed.news(Look(error="it has ended"))["trouble"] == {
        "kind": "lost",
        "text": "it has ended",
    }
    stack = Stack("loop", [StackFrame("shop.py", 7, "receive", "time.sleep(9)")])
    blocked = LoopBlocked("/user/hog", "str", 3.0, stack)
    trouble = feed.news(Look(blocked=blocked, error="no answer"))["trouble"]
    assert (trouble["kind"], trouble["path"], trouble["seconds"]) == ("blocked", "/user/hog", 3.0)
    assert trouble["stack"] == ["shop.py:7 in receive\n    time.sleep(9)"]
