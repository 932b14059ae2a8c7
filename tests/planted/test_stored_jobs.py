"""A bug for each guarantee of a key's jobs and calendar, which their property must find."""

from functools import partial

import pytest

from holon_actors.persistence.submits.job_calls import KeyCalls
from holon_actors.storage.store import ABSENT
from holon_actors.stored.core import work_queue
from holon_actors.stored.core.rows import KeyRows
from holon_actors.stored.core.transactions import Transactions
from tests.planted.kit import assert_found
from tests.stored.job_desks import JobDesks
from tests.stored.scenarios import promises_hold

# `test_right_programs.py` runs this one without a bug.
scenario = partial(promises_hold, workload=JobDesks, faults=["crash"])

apply = KeyCalls.apply
consume = work_queue.consume
restore_staged = Transactions.restore_staged
send_events = KeyCalls._send_events


def does_nothing(*_, **__):
    pass


async def waits_for_nothing(*_, **__):
    pass


async def applies_in_reverse(calls, rows):
    await apply(calls, rows[::-1])


async def keeps_the_rows_of_events(calls, events):
    """Put the rows back once, as if the event and the removal were two writes."""
    await send_events(calls, events)
    connection = calls._connection
    for call in events:
        await connection.write(
            calls._plan_removal(call)._replace(
                expected=ABSENT, stamp=call.row.stamp, value=call.row.value
            )
        )
    await send_events(calls, events)


def keeps_undone_calls(transactions, mark):
    effects = transactions.effects
    calls = [] if effects is None else effects.calls.copy()
    restore_staged(transactions, mark)
    if calls:
        effects.calls = calls
        transactions.stage_effects(effects)


def keeps_undone_reminders(transactions, mark):
    reminders = transactions.staged.copy()
    restore_staged(transactions, mark)
    for name, reminder in reminders.items():
        transactions.stage_reminder(name, reminder)


def runs_each_missed_time(rows, key, reminder, now):
    consume(rows, key, reminder, now if reminder is None else reminder.due)


CALM = ["deploy"]
NO_UNDO = "an undone message"

BUGS = {
    "calls change their order": (KeyCalls, "apply", applies_in_reverse, CALM, ""),
    "an event arrives twice": (KeyCalls, "_send_events", keeps_the_rows_of_events, CALM, "differ"),
    "a cancel is lost": (KeyCalls, "_cancel", waits_for_nothing, CALM, "still wait"),
    "an undo keeps calls": (Transactions, "restore_staged", keeps_undone_calls, CALM, ""),
    "a delete silences nothing": (KeyRows, "is_silenced", does_nothing, CALM, "before a delete"),
    "a load forgets a delete": (KeyRows, "put_delete_mark", does_nothing, CALM, "before a delete"),
    "an undo keeps a cron": (Transactions, "restore_staged", keeps_undone_reminders, CALM, NO_UNDO),
    "each missed time runs": (
        work_queue,
        "consume",
        runs_each_missed_time,
        ["no host"],
        "run twice",
    ),
}


def assert_found_under(faults, symptom):
    with_bug = partial(promises_hold, workload=JobDesks, faults=faults)
    assert_found(with_bug, AssertionError, symptom, steps_max=10**7, check_determinism=False)


@pytest.mark.matrix("an undo keeps calls", "each missed time runs")
@pytest.mark.parametrize("bug", BUGS)
def test_the_bug_is_found(bug, monkeypatch):
    owner, name, replacement, faults, symptom = BUGS[bug]
    monkeypatch.setattr(owner, name, replacement)
    assert_found_under(faults, symptom)
