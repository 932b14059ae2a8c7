"""A bug for each rule that keeps a transaction across keys atomic and serializable."""

from functools import partial

import pytest

from holon_actors.storage.memory_store import Table
from holon_actors.stored.core import joint
from holon_actors.stored.core.joint import Event, Participant
from holon_actors.stored.core.transactions import Transactions
from holon_actors.stored.joint import call
from holon_actors.stored.joint.turn import JointTurn
from holon_actors.stored.joint.write import JointWrite
from holon_actors.stored.turns.instance import Instance
from holon_actors.stored.writes.key_state import StoredKey
from holon_actors.testing import Simulation
from tests.durable.stored.joint import races
from tests.durable.stored.joint.transfers import Transfers
from tests.durable.stored.scenarios import promises_hold
from tests.planted.kit import assert_found

# `test_right_programs.py` runs this one without a bug.
scenario = partial(promises_hold, workload=Transfers, faults=["crash"])

begin_step = Transactions.begin_step
end_write = StoredKey._end_write
handle = Instance.handle
holds = Table._holds
save_earlier_changes = JointTurn._save_earlier_changes
take_news = Participant.take_news
unpack_write = joint.unpack_write


def do_nothing(*_, **__):
    pass


def check_only_the_first_guard(table, write):
    has_permits = all(part.permit in table.rows for part in write.joined)
    return has_permits and holds(table, write._replace(joined=()))


def drop_the_permit(packed):
    return unpack_write(packed)._replace(permit=b"")


def handle_during_a_doubt(instance, *arguments):
    key = instance.key
    joint_write, key.joint_write = key.joint_write, None
    try:
        return handle(instance, *arguments)
    finally:
        key.joint_write = joint_write or key.joint_write


async def give_up_without_a_fence(write):
    write._participant.take(Event.FINDS_OTHER_VERSION)
    write._end_if_over()


def take_any_news(participant, _attempt, *, is_committed):
    take_news(participant, participant.attempt, is_committed=is_committed)


def repeat_a_part_alone(key, applied):
    key.joint_write = None
    end_write(key, applied)


async def read_unsaved_changes(turn):
    return turn._key.writes.is_saved or not turn._is_writing or await save_earlier_changes(turn)


def let_steps_pass(transactions, *, is_shared):
    was_held, transactions.is_held = transactions.is_held, False
    step = begin_step(transactions, is_shared=is_shared)
    transactions.is_held = was_held
    return step


def keep_the_order_of_the_asks(asks):
    return [joint.Part(name, key, [data]) for name, key, data in asks], [*range(len(asks))]


SLOW_COMMITS = ["unanswered commits", "held store", "late commit"]
# Each bug has its patch, and the faults under which the property finds it.
BUGS = {
    "a refusal undoes nothing": (Instance, "undo", do_nothing, []),
    "an id is not stored": (JointTurn, "_store_id", do_nothing, ["crash", "flaky link"]),
    "only the first guard counts": (Table, "_holds", check_only_the_first_guard, SLOW_COMMITS),
    "a doubt ends without a fence": (
        JointWrite,
        "_look_until_over",
        give_up_without_a_fence,
        SLOW_COMMITS,
    ),
}
# Each of these has its patch, and the race that finds it.
RARE_BUGS = {
    "only the first permit counts": (
        (joint, "unpack_write", drop_the_permit),
        races.a_commit_comes_after_a_takeover,
    ),
    "a key in doubt takes a message": (
        (Instance, "handle", handle_during_a_doubt),
        races.an_actor_is_killed_in_doubt,
    ),
    "the news of another attempt counts": (
        (Participant, "take_news", take_any_news),
        races.news_comes_during_the_next_doubt,
    ),
    "a part is repeated alone": (
        (StoredKey, "_end_write", repeat_a_part_alone),
        races.a_commit_comes_after_the_fence,
    ),
    "earlier changes are not saved first": (
        (JointTurn, "_save_earlier_changes", read_unsaved_changes),
        races.a_key_that_is_read_loses_its_last_change,
    ),
    "a step passes a held key": (
        (Transactions, "begin_step", let_steps_pass),
        races.a_concurrent_method_changes_a_key_that_was_read,
    ),
    "the keys are held in the order of the asks": (
        (call, "plan_parts", keep_the_order_of_the_asks),
        races.two_callers_name_the_keys_in_opposite_orders,
    ),
}
OPTIONS = {"steps_max": 10**7, "check_determinism": False}


@pytest.mark.parametrize("bug", RARE_BUGS)
def test_a_race_finds(bug, monkeypatch):
    patch, race = RARE_BUGS[bug]
    monkeypatch.setattr(*patch)
    with pytest.raises(AssertionError):
        Simulation(seed=0).run(race)


@pytest.mark.matrix("a refusal undoes nothing")
@pytest.mark.parametrize("bug", BUGS)
def test_the_property_finds(bug, monkeypatch):
    *patch, faults = BUGS[bug]
    monkeypatch.setattr(*patch)
    assert_found(partial(scenario, faults=faults), AssertionError, **OPTIONS)
