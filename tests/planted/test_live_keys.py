"""A bug for each rule that keeps a follower's view and a key's members right."""

import math
from functools import partial

import pytest

from holon_actors.stored.core.feeds import HostItems, Position, RelayedItems
from holon_actors.stored.core.members import Attendance, HookPlan
from holon_actors.stored.core.transactions import Transactions
from holon_actors.stored.live.feed import Feed
from holon_actors.stored.live.relay import Relay
from holon_actors.stored.live.snapshot_asks import SnapshotAsks
from holon_actors.stored.turns.instance import Instance
from holon_actors.stored.turns.shell import TurnShell
from tests.planted.kit import assert_found
from tests.stored.live import test_feed_decisions, test_followers, test_members
from tests.stored.live.boards import Boards
from tests.stored.scenarios import promises_hold

# `test_right_programs.py` runs this one without a bug.
scenario = partial(promises_hold, workload=Boards, faults=["crash"])

add_applicant = SnapshotAsks.add
admit = Feed.admit
init_plan = HookPlan.__init__
take = RelayedItems.take


def do_nothing(*_, **__):
    pass


def release_at_the_checkpoint(feed, _writes):
    feed._release_behind_held(feed._items.cover())


def release_after_a_lost_write(items):
    items.release_until(items.cover())


def keep_the_view_for_a_new_actor(feed):
    feed._hook.note_new_actor()
    feed._check_at(0.0)


def number_a_snapshot_by_the_released_items(feed, request):
    admit(feed, request)
    return feed._items.released


def skip_what_is_no_longer_kept(items, position):
    if position.feed == items.head.feed and position.number < items._window.start:
        position = Position(position.feed, items._window.start)
    return take(items, position)


def go_on_in_another_feed(items, position):
    if position.feed not in (0, items.head.feed):
        position = Position(items.head.feed, items._window.start)
    return take(items, position)


def share_all_snapshots(asks, data, applicant):
    waiting = [other for other, applicants in asks._applicants.items() if applicants]
    applicant._data = waiting[0] if waiting else data
    add_applicant(asks, applicant._data, applicant)


def show_the_gap_at_once(transactions):
    transactions._shell.show_gap()


def cover_without_a_joint_write(shell):
    shell._instance.feed.cover(shell._instance.writes)


def call_the_hook_at_once(plan, _not_before, first_backoff_s):
    init_plan(plan, -math.inf, first_backoff_s)


def tell_each_leave(_relay, names):
    return list(names)


# Each has its patch, and the faults under which it shows.
BUGS = {
    "an undo keeps its items": (HostItems, "drop_uncovered", do_nothing, []),
    "an item leaves before its write": (Feed, "cover", release_at_the_checkpoint, []),
    "a new actor object is no gap": (Feed, "note_new_actor", keep_the_view_for_a_new_actor, []),
    "a ban or a delete is no gap": (Instance, "refresh_followers", do_nothing, []),
    "a snapshot has an earlier number": (
        Feed,
        "admit",
        number_a_snapshot_by_the_released_items,
        [],
    ),
    "a lag is no gap": (RelayedItems, "take", skip_what_is_no_longer_kept, []),
    "another feed is no gap": (RelayedItems, "take", go_on_in_another_feed, ["crash"]),
    "other messages share a snapshot": (SnapshotAsks, "add", share_all_snapshots, []),
    "a broadcast outlasts its transaction": (Transactions, "stage_broadcast", do_nothing, []),
    "a new host calls the hook at once": (HookPlan, "__init__", call_the_hook_at_once, ["crash"]),
    "a new actor object gets no hook": (HookPlan, "note_new_actor", do_nothing, []),
    "members do not return after a move": (Attendance, "announce", do_nothing, ["deploy"]),
    "a dead process stays": (Attendance, "_find_due", lambda *_: math.inf, []),
    "a closed follower stays": (Relay, "_tell_leave", do_nothing, []),
}
# These need a rare order of events. Each has its patch, and the test that finds it.
RARE_BUGS = {
    "a lost write releases its items": (
        (HostItems, "drop_unreleased", release_after_a_lost_write),
        test_feed_decisions.test_a_lost_write_turns_all_unreleased_items_into_gaps,
    ),
    "a gap overtakes the items of its handler": (
        (Transactions, "plan_gap", show_the_gap_at_once),
        test_followers.test_a_banned_user_gets_the_items_of_the_ban_and_none_of_the_next_handler,
    ),
    "a broadcast leaves before its joint write": (
        (TurnShell, "cover_items", cover_without_a_joint_write),
        test_followers.test_a_broadcast_shares_the_fate_of_its_transaction,
    ),
    "a member leaves with its first tab": (
        (Relay, "_list_unheld", tell_each_leave),
        test_members.test_a_member_with_two_tabs_in_one_process_outlasts_the_first,
    ),
}
OPTIONS = {"steps_max": 10**7, "check_determinism": False}


@pytest.mark.parametrize("bug", RARE_BUGS)
def test_a_single_test_finds(bug, monkeypatch):
    patch, test = RARE_BUGS[bug]
    monkeypatch.setattr(*patch)
    with pytest.raises(AssertionError):
        test()


@pytest.mark.matrix("an undo keeps its items")
@pytest.mark.parametrize("bug", BUGS)
def test_the_property_finds(bug, monkeypatch):
    *patch, faults = BUGS[bug]
    monkeypatch.setattr(*patch)
    assert_found(partial(scenario, faults=faults), AssertionError, **OPTIONS)
