"""A bug for each guarantee of messages, jobs, ids and events, which their property must find."""

from collections import deque
from functools import partial

import pytest

from holon_actors.durable import StateUnreadable
from holon_actors.stored.core import commands, effect_rows, work_queue
from holon_actors.stored.core.ids import KeyIds
from holon_actors.stored.core.inbox import Inbox
from holon_actors.stored.core.rows import KeyRows
from holon_actors.stored.core.tails import Tail
from holon_actors.stored.core.transactions import Transactions
from holon_actors.stored.history.history_serving import Histories
from holon_actors.stored.hosting.cleanup import Cleanup
from holon_actors.stored.inbox.waker import Waker
from tests.planted.kit import assert_found
from tests.stored.payments import Payments
from tests.stored.scenarios import promises_hold

# `test_right_programs.py` runs this one without a bug.
scenario = partial(promises_hold, workload=Payments, faults=["crash"])

apply_effects = effect_rows.apply_effects
begin_read = Inbox.begin_read
end_read = Inbox.end_read
end_work = work_queue.end_work
find_events = Tail.find_events
stage_effects = Transactions.stage_effects
take_back_write = KeyRows.take_back_write
take_over_drops = commands.take_over_drops


def does_nothing(*_, **__):
    pass


async def waits_for_nothing(*_, **__):
    pass


def applies_effects_at_once(transactions, effects, **_):
    stage_effects(transactions, effects)
    transactions._apply_staged()
    transactions.staged_count = 1


def ends_work_late(rows, work):
    """End a message only with the second run of its handler."""
    seen = vars(rows).setdefault("seen", set())
    if work.key in seen:
        end_work(rows, work)
    seen.add(work.key)


def reads_ended_messages(inbox, failed_key):
    inbox.note_saved()
    return begin_read(inbox, failed_key)


def reverses_pages(inbox, rows, failed_rows=()):
    end_read(inbox, rows, failed_rows)
    if not failed_rows:
        inbox.page = deque(reversed(inbox.page))


def takes_each_id_for_new(*_):
    return True


def skips_an_event(tail, after):
    events = find_events(tail, after)
    return events and events[-1:] * len(events)


def publishes_before_the_commit(monkeypatch):
    hosts = []
    build = Histories.__init__

    def build_and_list(histories, hosted):
        build(histories, hosted)
        hosts.append(histories)

    def apply_and_publish(rows, effects, *options):
        apply_effects(rows, effects, *options)
        for histories in hosts:
            if histories._hosted.connection.now == rows.now and effects.events:
                histories._note_stored(rows.name.key, rows.head.events, effects.events)

    monkeypatch.setattr(Histories, "__init__", build_and_list)
    monkeypatch.setattr(effect_rows, "apply_effects", apply_and_publish)


def overlooks_dropped_messages(rows, stored, _dropped, *others, **options):
    return take_over_drops(rows, stored, (), *others, **options)


def forgets_the_rejected_rows(rows, stored):
    rows.sent_rows = {}
    take_back_write(rows, stored)


CALM = ["deploy"]
CRASHES = ["crash", "outage"]

BUGS = {
    # An effect is stored with its change, or not at all.
    "an effect is not undone": (Transactions, "stage_effects", applies_effects_at_once, CALM, ""),
    # A message takes effect once, and in its sender's order.
    "a message ends late": (work_queue, "end_work", ends_work_late, CALM, "twice"),
    "a read repeats a message": (Inbox, "begin_read", reads_ended_messages, CALM, "twice"),
    "a page is out of order": (Inbox, "end_read", reverses_pages, CALM, "out of order"),
    "nobody polls": (Waker, "_poll", waits_for_nothing, CRASHES, "still wait"),
    # A job starts once.
    "a left job stays": (Cleanup, "start", does_nothing, CRASHES, "still wait"),
    # An ask with an id takes effect once.
    "an id is not stored": (KeyIds, "put", does_nothing, CALM, "twice"),
    "an id is not looked up": (KeyIds, "is_known", takes_each_id_for_new, CALM, "twice"),
    # A follower sees what the store has.
    "a tail has wrong events": (Tail, "find_events", skips_an_event, CALM, "other events"),
    "old events stay": (KeyRows, "remove_events", does_nothing, CALM, "differs from its state"),
    # A command costs no change, and repeats none.
    "a dropped message counts": (
        commands,
        "take_over_drops",
        overlooks_dropped_messages,
        ["drop"],
        "a dead letter too",
    ),
    "a rejected write is lost": (
        KeyRows,
        "take_back_write",
        forgets_the_rejected_rows,
        ["drop"],
        "",
    ),
    "a pruned key forgets its write": (
        KeyRows,
        "take_back_write",
        forgets_the_rejected_rows,
        ["prune"],
        "has not arrived",
    ),
}


def assert_found_under(faults, symptom):
    # A key has to stay loaded until its row is old enough to be pruned.
    choices = {"idle_timeout": 120, "calm_s": 9} if faults == ["prune"] else {}
    with_bug = partial(promises_hold, workload=Payments, faults=faults, **choices)
    errors = (AssertionError, StateUnreadable)  # The second shows that an entry is lost.
    assert_found(with_bug, errors, symptom, steps_max=10**7, check_determinism=False)


@pytest.mark.matrix("a message ends late", "an id is not looked up", "a dropped message counts")
@pytest.mark.parametrize("bug", BUGS)
def test_the_bug_is_found(bug, monkeypatch):
    owner, name, replacement, faults, symptom = BUGS[bug]
    monkeypatch.setattr(owner, name, replacement)
    assert_found_under(faults, symptom)


@pytest.mark.full
def test_a_follower_that_gets_unstored_events_is_found(monkeypatch):
    publishes_before_the_commit(monkeypatch)
    assert_found_under(CRASHES, "the follower")
