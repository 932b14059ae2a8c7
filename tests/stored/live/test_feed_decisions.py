"""What a feed keeps, drops and calls a gap, who its members are, and when its hook runs."""

import math

from holon_actors.stored.core.feeds import (
    GAP,
    KEPT_BYTES_MAX,
    KEPT_ITEMS_MAX,
    Batch,
    HostItems,
    Position,
    RelayedItems,
    Window,
)
from holon_actors.stored.core.members import MEMBERS_POLL_S, QUIET_POLL_S, Attendance, HookPlan


def make_items(released=(), covered=(), uncovered=()):
    items = HostItems()
    for data in released:
        items.add(data)
    items.release_until(items.cover())
    for data in covered:
        items.add(data)
    items.cover()
    for data in uncovered:
        items.add(data)
    return items


def test_a_window_keeps_a_limited_number_of_items_and_of_bytes():
    window = Window()
    for _ in range(KEPT_ITEMS_MAX + 5):
        window.append(b"x")
    assert (window.start, len(window.items)) == (5, KEPT_ITEMS_MAX)
    large = bytes(KEPT_BYTES_MAX + 1)
    window.append(large)
    assert list(window.items) == [large]


def test_only_released_items_leave():
    items = make_items([b"a", b"b"], [b"c"], [b"d"])
    assert items.find_page(0) == (0, [b"a", b"b"])
    assert items.find_page(1) == (1, [b"b"])
    assert items.find_page(2) == (2, [])


def test_an_undo_turns_only_the_uncovered_items_into_gaps():
    items = make_items([b"a"], [b"b"], [b"c", b"d"])
    items.drop_uncovered()
    items.release_until(items.cover())
    assert items.find_page(0) == (0, [b"a", b"b", GAP, GAP])


def test_a_lost_write_turns_all_unreleased_items_into_gaps():
    items = make_items([b"a"], [b"b"], [b"c"])
    items.drop_unreleased()
    assert items.find_page(0) == (0, [b"a", GAP, GAP])


def test_items_that_wait_for_the_store_count_towards_the_limit():
    items = make_items([b"a"], [b"b"] * (KEPT_ITEMS_MAX + 1))
    assert items.find_page(0) == (1, [])
    items.release_until(items.count)
    assert items.find_page(1) == (2, [b"b"] * KEPT_ITEMS_MAX)


def test_a_follower_meets_a_gap_at_an_empty_item_a_missing_number_and_another_feed():
    items = RelayedItems()
    items.add_page(7, 3, [b"a", GAP, b"b"])
    assert items.take(Position(7, 3)) == Batch(Position(7, 3), [b"a"], Position(7, 4))
    assert items.take(Position(7, 4)) is None
    assert items.take(Position(7, 2)) is None
    assert items.take(Position(8, 5)) is None
    assert items.take(Position(7, 5)).items == [b"b"]
    assert items.take(Position(7, 9)).items == []


def test_a_page_behind_a_hole_replaces_the_earlier_items():
    items = RelayedItems()
    items.add_page(7, 0, [b"a"])
    items.add_page(7, 2, [b"c"])
    assert items.take(Position(7, 0)) is None
    assert items.take(Position(7, 1)) is None
    assert items.take(Position(7, 2)).items == [b"c"]


def test_a_follower_takes_only_a_few_items_at_once():
    items = RelayedItems()
    items.add_page(7, 0, [bytes(100_000)] * 2 + [b"x"] * 500)
    assert [len(items.take(Position(7, number)).items) for number in range(3)] == [1, 1, 64]


def test_followers_with_equal_positions_share_a_batch_until_the_next_page():
    items = RelayedItems()
    items.add_page(7, 0, [b"a"])
    batch = items.take(Position(7, 0))
    assert items.take(Position(7, 0)) is items.last_batch is batch
    assert batch.until is items.head
    items.add_page(8, 0, [b"b"])
    assert items.last_batch.after is None
    assert items.head == Position(8, 1)


def test_a_name_stays_while_any_relay_has_it():
    attendance = Attendance(grace_s=3)
    for relay, names in {1: ["eve", "ada"], 2: ["ada"]}.items():
        attendance.begin_poll(relay, len(names), now=0)
        attendance.join(relay, names, len(names))
    attendance.leave(1, ["ada"], 1)
    assert (attendance.members, attendance.count_followers()) == (["ada", "eve"], 2)
    attendance.leave(2, [], 0)
    assert (attendance.members, len(attendance)) == (["eve"], 1)


def test_an_announcement_neither_adds_nor_removes_a_name_whose_snapshot_is_in_flight():
    attendance = Attendance(grace_s=3)
    attendance.begin_poll(1, 3, now=0)
    attendance.join(1, ["ada", "bob"], 3)
    attendance.announce(1, ["eve"], joining=["ada", "refused"])
    assert attendance.members == ["ada", "eve"]


def test_a_relay_goes_when_it_does_not_poll_again_after_an_answer():
    attendance = Attendance(grace_s=3)
    attendance.begin_poll(1, 1, now=0)
    assert attendance.find_next_due() == QUIET_POLL_S
    attendance.join(1, ["ada"], 1)
    assert attendance.expire(MEMBERS_POLL_S) == [1]
    gone_at = attendance.end_poll(1, MEMBERS_POLL_S)
    assert (attendance.expire(gone_at - 1), attendance.members) == ([], ["ada"])
    assert (attendance.expire(gone_at), attendance.members) == ([], [])
    assert attendance.find_next_due() == math.inf


def call(plan, members, *, has_failed=False):
    plan.note_posted()
    has_run = plan.begin_call(members)
    plan.end_call(has_failed=has_failed)
    return has_run


def test_the_hook_does_not_run_for_a_member_that_has_come_and_gone():
    plan = HookPlan(not_before=5, first_backoff_s=1)
    assert plan.find_due([]) == math.inf
    assert plan.find_due(["ada"]) == 5
    assert not call(plan, [])


def test_the_hook_runs_for_a_member_that_has_come_and_gone_if_a_snapshot_has_seen_it():
    plan = HookPlan(not_before=0, first_backoff_s=1)
    plan.note_snapshot([])
    assert plan.is_settled([])
    plan.note_snapshot(["ada"])
    assert call(plan, [])
    assert plan.is_settled([])


def test_the_hook_learns_that_a_member_of_the_previous_host_has_left():
    plan = HookPlan(not_before=5, first_backoff_s=1)
    plan.note_returned_members()
    assert call(plan, [])
    assert plan.is_settled([])


def test_the_hook_runs_for_a_new_actor_object_unless_it_has_caused_that():
    plan = HookPlan(not_before=0, first_backoff_s=1)
    call(plan, ["ada"], has_failed=True)
    plan.note_new_actor(["ada"])
    assert plan.is_settled(["ada"])
    plan.note_new_actor(["ada"])
    assert call(plan, ["ada"])


def test_calls_that_reach_no_actor_back_off():
    plan = HookPlan(not_before=0, first_backoff_s=1)
    waits = []
    for _ in range(8):
        plan.note_posted()
        plan.note_undelivered(now=0)
        waits.append(plan.find_due(["ada"]))
    assert waits == [1, 2, 4, 8, 16, 32, 60, 60]
