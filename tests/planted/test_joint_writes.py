"""A bug for each rule that keeps a transaction across keys atomic and serializable."""

from dataclasses import replace
from functools import partial

import pytest

from holon_actors.storage.memory_store import Table
from holon_actors.stored.core import joint, leading, lines
from holon_actors.stored.core.batches import BatchFailed, Outcome
from holon_actors.stored.core.joint import Event
from holon_actors.stored.core.leading import Agreement
from holon_actors.stored.core.shares import ShareRun
from holon_actors.stored.core.transactions import Transactions
from holon_actors.stored.joint import leader
from holon_actors.stored.joint.claim import Claim
from holon_actors.stored.joint.desk import Desk
from holon_actors.stored.joint.doubt import Doubt
from holon_actors.stored.joint.guest import Guest
from holon_actors.stored.joint.leader import Batch
from holon_actors.stored.turns.hold import Hold
from holon_actors.stored.turns.instance import Instance
from holon_actors.stored.writes.key_state import StoredKey
from holon_actors.testing import Simulation
from tests.planted.kit import assert_found
from tests.stored.joint import races, test_decisions
from tests.stored.joint.transfers import Transfers
from tests.stored.scenarios import promises_hold

# `test_right_programs.py` runs this one without a bug.
scenario = partial(promises_hold, workload=Transfers, faults=["crash"])

begin_step = Transactions.begin_step
end_write = StoredKey._end_write
find_postponement = ShareRun._find_postponement
handle = Instance.handle
holds = Table.holds
init_guest = Guest.__init__
judge = leading.judge
judge_failure = ShareRun._judge_failure
plan_first_round = Agreement.plan_first_round
rewind = ShareRun._rewind
take_news = Desk.take_news
try_add = lines._Batch.try_add
unpack_write = joint.unpack_write


def do_nothing(*_, **__):
    pass


# --- the joint write ---


def check_only_the_first_guard(table, write):
    has_permits = all(part.permit in table.rows for part in write.joined)
    return has_permits and holds(table, write._replace(joined=()))


def drop_the_permit(packed):
    return unpack_write(packed)._replace(permit=b"")


def handle_during_a_doubt(instance, *arguments):
    key = instance.key
    was_in_doubt, key.is_in_doubt = key.is_in_doubt, False
    try:
        return handle(instance, *arguments)
    finally:
        key.is_in_doubt |= was_in_doubt


async def give_up_without_a_fence(doubt):
    doubt.participant.take(Event.FINDS_OTHER_VERSION)
    doubt._end_if_over()


def take_any_news(desk, news):
    for attempt in [*desk._guests]:
        take_news(desk, replace(news, attempt=attempt))


def repeat_a_part_alone(key, applied):
    key.is_in_doubt = False
    end_write(key, applied)


def read_unsaved_changes(claim, _error):
    claim._note_ready()


def let_steps_pass(transactions, *, is_shared):
    was_held, transactions.is_held = transactions.is_held, False
    step = begin_step(transactions, is_shared=is_shared)
    transactions.is_held = was_held
    return step


# --- the batch ---


def run_a_share_backwards(guest, desk, first_round):
    first_round.entries.reverse()
    init_guest(guest, desk, first_round)


def keep_what_is_left_out(run, left_out):
    for entry in run.list_agreed():
        if entry.number in left_out:
            entry.end(Outcome.AGAIN)
    rewind(run, ())


def let_all_seal_early(agreement):
    return plan_first_round(agreement)._replace(may_seal=True)


def keep_a_refusal(run, entry, key, failure):
    judge_failure(run, entry, key, failure)
    entry.refuser = None


def refuse_despite_the_failure(entries, failure, batch_size, size_max):
    is_refused = any(entry.outcome for entry in entries)
    return judge(entries, None if is_refused else failure, batch_size, size_max)


async def wait_for_ever(guest):
    return await guest._rounds.get()


def hide_a_loss(_hold):
    return False


def blame_all(entries, failure, batch_size, size_max):
    return judge(entries, failure, 1 if isinstance(failure, BatchFailed) else batch_size, size_max)


def take_an_id_twice(batch, transaction):
    batch._ids.clear()
    return try_add(batch, transaction)


def run_without_a_lease(run, keys):
    run._has_lease = lambda: True
    return find_postponement(run, keys)


# Each bug has its patch, and the faults under which the property finds it.
BUGS = {
    "a refusal undoes nothing": (Instance, "undo", do_nothing, []),
    "an id is not stored": (Hold, "add_rows", do_nothing, ["crash", "flaky link"]),
    "a share has an order of its own": (Guest, "__init__", run_a_share_backwards, []),
    "a share keeps what is left out": (ShareRun, "_rewind", keep_what_is_left_out, []),
    "an undo keeps the effects": (Transactions, "restore_staged", do_nothing, []),
}
# Each of these has its patch, and the race that finds it.
RARE_BUGS = {
    "only the first guard counts": (
        (Table, "holds", check_only_the_first_guard),
        races.a_commit_comes_after_the_fence,
    ),
    "a doubt ends without a fence": (
        (Doubt, "_look_until_over", give_up_without_a_fence),
        races.a_commit_comes_after_the_fence,
    ),
    "only the first permit counts": (
        (joint, "unpack_write", drop_the_permit),
        races.a_commit_comes_after_a_takeover,
    ),
    "a key in doubt takes a message": (
        (Instance, "handle", handle_during_a_doubt),
        races.an_actor_is_killed_in_doubt,
    ),
    "the news of another attempt counts": (
        (Desk, "take_news", take_any_news),
        races.news_comes_during_the_next_doubt,
    ),
    "a part is repeated alone": (
        (StoredKey, "_end_write", repeat_a_part_alone),
        races.a_commit_comes_after_the_fence,
    ),
    "earlier changes are not saved first": (
        (Claim, "_get_ready", read_unsaved_changes),
        races.a_key_that_is_read_loses_its_last_change,
    ),
    "a step passes a held key": (
        (Transactions, "begin_step", let_steps_pass),
        races.a_concurrent_method_changes_a_key_that_was_read,
    ),
    "a batch waits for an older one": (
        (lines.Line, "lets_wait", lambda *_: True),
        races.two_batches_want_each_others_key,
    ),
    "a refusal outlasts its failed batch": (
        (leader, "judge", refuse_despite_the_failure),
        races.the_commit_of_a_batch_with_a_refusal_fails,
    ),
    "a share never gives up": (
        (Guest, "_wait_for_round", wait_for_ever),
        races.a_leader_is_lost_between_two_rounds,
    ),
    "a snapshot confirms no hold": (
        (Hold, "is_lost", property(hide_a_loss)),
        races.a_key_of_a_snapshot_is_killed_and_then_changed,
    ),
    "a batch has an id twice": (
        (lines._Batch, "try_add", take_an_id_twice),
        races.an_id_comes_twice_at_once,
    ),
    "a caller that has left stays in the batch": (
        (Batch, "_list_departed", lambda _: []),
        races.a_caller_leaves_during_a_round,
    ),
}
# Each of these has its patch, and the test of the pure core that finds it.
CORE_BUGS = {
    "a share seals before all agree": (
        (Agreement, "plan_first_round", let_all_seal_early),
        test_decisions.test_a_peer_may_seal_only_when_all_others_agree,
    ),
    "a refusal stays after an undo": (
        (ShareRun, "_judge_failure", keep_a_refusal),
        test_decisions.test_an_undo_takes_with_it_all_that_has_seen_it,
    ),
    "a refused commit is the answer of all": (
        (leading, "judge", blame_all),
        test_decisions.test_a_batch_whose_commit_is_refused_runs_again_in_quarters,
    ),
    "a handler runs without a lease": (
        (ShareRun, "_find_postponement", run_without_a_lease),
        test_decisions.test_no_handler_runs_again_without_a_lease,
    ),
}
OPTIONS = {"steps_max": 10**7, "check_determinism": False}


@pytest.mark.parametrize("bug", RARE_BUGS)
def test_a_race_finds(bug, monkeypatch):
    patch, race = RARE_BUGS[bug]
    monkeypatch.setattr(*patch)
    with pytest.raises(AssertionError):
        Simulation(seed=0).run(race)


@pytest.mark.parametrize("bug", CORE_BUGS)
def test_a_test_of_the_core_finds(bug, monkeypatch):
    patch, test = CORE_BUGS[bug]
    monkeypatch.setattr(*patch)
    with pytest.raises(AssertionError):
        test()


@pytest.mark.matrix("a refusal undoes nothing")
@pytest.mark.parametrize("bug", BUGS)
def test_the_property_finds(bug, monkeypatch):
    *patch, faults = BUGS[bug]
    monkeypatch.setattr(*patch)
    assert_found(partial(scenario, faults=faults), AssertionError, **OPTIONS)
