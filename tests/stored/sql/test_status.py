"""The decisions on what to create, fill, keep or refuse."""

from typing import NamedTuple

import pytest

from holon_actors.storage.sql_tables import Alteration, Constraint, Found, NewColumn
from holon_actors.stored.sql import status as rules
from holon_actors.stored.sql.status import Column, Entry, Facts, Progress, Status


class Code(NamedTuple):
    """What the rules use of `Columns`."""

    owner: str
    version: int
    declared: dict
    usable: dict
    unusable: dict


CENTS = Column(("cents",), "bigint", 0, 1, 1)
CODE = Code("Wallet", 1, {"cents": CENTS}, {"cents": CENTS}, {})
PLAIN = CODE._replace(declared={}, usable={})
NEW = Found(
    "holon_filling_wallet", {"key": "text", "holon_filling_cents": "bigint"}, True, False, True
)
FINAL = NEW._replace(name="holon_state_wallet", columns={"key": "text", "cents": "bigint"})
EMPTY = Status("Wallet")
FILL = 77


def find(*tables, hosts=(1, 2), **changes):
    names = {number: f"host-{number}" for number in hosts}
    return Facts("wallet", tables, names, False, True, False)._replace(**changes)


def enter(status, *hosts, code=CODE):
    for own in hosts:
        status = rules.plan_status(status, find(NEW), code, own, FILL)
    return status


BEGUN = enter(EMPTY, 1, 2)
STARTED = enter(BEGUN, 1, 2)
FILLED = rules.note_progress(STARTED, Progress(is_over=True))
COMPLETE = rules.follow_table(FILLED, find(FINAL))


def list_stages(status):
    return {name: column.stage for name, column in status.columns.items()}


def test_a_status_survives_its_row():
    status = rules.note_progress(STARTED, Progress("k", ("bad",), 9))
    assert Status.of(status.packed()) == status


def test_a_fill_begins_once_all_listed_hosts_offer_its_columns():
    assert not enter(EMPTY, 1).columns
    assert not enter(enter(EMPTY, 1), 2, code=PLAIN).columns
    assert (list_stages(BEGUN), BEGUN.fill) == ({"key": "filling", "cents": "filling"}, FILL)


def test_the_visits_start_on_an_empty_table_once_all_hosts_know_the_fill():
    waiting = enter(BEGUN, 1)
    assert (waiting.progress, STARTED.progress) == (None, Progress())
    assert not rules.must_clear(BEGUN, waiting)
    assert rules.must_clear(waiting, STARTED)
    assert not rules.must_clear(STARTED, FILLED)


def test_a_host_without_the_columns_ends_their_fill():
    ended = rules.plan_status(STARTED, find(NEW, hosts=(1, 2, 3)), PLAIN, 3, FILL + 1)
    assert (ended.columns, ended.progress, ended.hosts[3]) == ({}, None, Entry({}, FILL))


def test_a_class_without_keys_and_hosts_needs_no_visits():
    status = rules.plan_status(EMPTY, find(NEW, hosts=(), has_keys=False), CODE, 1, FILL)
    assert list_stages(status) == {"key": "filled", "cents": "filled"}


def test_only_what_is_filled_is_renamed_and_only_a_starting_host_creates():
    added = (NewColumn("holon_filling_cents", "bigint", 0),)
    creation = Alteration(NEW.name, is_created=True, added=added)
    assert rules.plan_alteration(EMPTY, find(), CODE, may_create=True) == creation
    assert rules.plan_alteration(EMPTY, find(), CODE, may_create=False) is None
    assert rules.plan_alteration(STARTED, find(NEW), CODE, may_create=True) is None
    renaming = Alteration(NEW.name, completed=("cents",), new_name=FINAL.name)
    assert rules.plan_alteration(FILLED, find(NEW), CODE, may_create=True) == renaming


@pytest.mark.parametrize(
    ("status", "columns", "stage"),
    [
        (COMPLETE, [], None),
        (COMPLETE, ["holon_filling_cents"], None),
        (COMPLETE, ["holon_filling_cents", "cents"], "complete"),
        (FILLED, ["cents"], "complete"),
        (FILLED, ["holon_filling_cents"], "filled"),
        (FILLED, ["holon_filling_cents", "cents"], None),
        (STARTED, ["holon_filling_cents", "cents"], None),
        (STARTED, ["cents"], None),
    ],
)
def test_a_column_keeps_its_stage_only_under_the_name_of_that_stage(status, columns, stage):
    status = status._replace(columns={**status.columns, "key": COMPLETE.columns["key"]})
    table = FINAL._replace(columns={"key": "text"} | dict.fromkeys(columns, "bigint"))
    assert list_stages(rules.follow_table(status, find(table))).get("cents") == stage


def test_a_release_without_tables_ends_a_fill_and_leaves_a_table_stale_until_its_drop():
    assert not rules.follow_table(STARTED, find(NEW, has_old_release=True)).columns
    stale = rules.follow_table(COMPLETE, find(FINAL, has_old_release=True))
    assert rules.follow_table(stale, find(FINAL)).is_stale
    assert not rules.follow_table(stale, find()).is_stale


def keeping(**changes):
    return PLAIN._replace(usable={"cents": CENTS._replace(**changes)})


REFUSALS = {
    "another name=": (COMPLETE, find(FINAL), CODE._replace(owner="WALLET")),
    "as after a restore": (COMPLETE, find(NEW, FINAL), CODE),
    "left stale": (COMPLETE._replace(is_stale=True), find(FINAL), PLAIN),
    "needs the primary key": (EMPTY, find(NEW._replace(has_primary_key=False)), CODE),
    "cannot be written": (COMPLETE, find(FINAL._replace(is_writable=False)), PLAIN),
    "no fill has made it;": (EMPTY, find(FINAL), CODE),
    "has to create holon_filling_wallet: drop it": (
        EMPTY,
        find(FINAL, hosts=(), has_keys=False, has_unknown_rows=True),
        CODE,
    ),
    "has to create holon_filling_cents": (
        COMPLETE._replace(columns={"key": COMPLETE.columns["key"]}),
        find(FINAL),
        CODE,
    ),
    "is hidden": (COMPLETE, find(FINAL), PLAIN._replace(unusable={"cents": "is hidden"})),
    "the type of its field, text": (COMPLETE, find(FINAL), keeping(sql_type="text")),
    "filled by version 1": (COMPLETE, find(FINAL), CODE._replace(version=0)),
    "no field in version 2": (COMPLETE, find(FINAL), PLAIN._replace(version=2)),
    "from another field": (COMPLETE, find(FINAL), keeping(path=("other",))),
}


@pytest.mark.parametrize("reason", REFUSALS)
def test_a_refusal_has_its_reason(reason):
    assert reason in rules.find_refusal(*REFUSALS[reason])


ONE_AMOUNT = Constraint(FINAL.name, "CREATE UNIQUE INDEX one_amount", ["cents"])
AUDIT = Constraint(FINAL.name, "CREATE TRIGGER audit", [])
CONSTRAINTS = [
    ONE_AMOUNT,
    AUDIT,
    Constraint("holon_state_other", "CREATE TRIGGER other", ["cents"]),
]


def test_the_advice_to_drop_a_column_has_the_constraints_of_that_column():
    facts = find(FINAL, constraints=CONSTRAINTS)
    refusal = rules.find_refusal(COMPLETE, facts, keeping(path=("other",)))
    assert refusal.endswith(f"create them again: {ONE_AMOUNT.sql};")


def test_the_advice_to_drop_a_table_has_all_its_constraints():
    refusal = rules.find_refusal(EMPTY, find(FINAL, constraints=CONSTRAINTS), CODE)
    assert refusal.endswith(f"create them again: {ONE_AMOUNT.sql}; {AUDIT.sql};")


def test_only_a_column_that_was_altered_is_cured_by_its_old_type():
    altered = FINAL._replace(columns={"key": "text", "cents": "integer"})
    assert "change its type back" in rules.find_refusal(COMPLETE, find(altered), CODE)
    assert "back" not in rules.find_refusal(COMPLETE, find(FINAL), keeping(sql_type="text"))


@pytest.mark.parametrize("code", [CODE, PLAIN, keeping(), PLAIN._replace(owner="WALLET")])
def test_code_that_can_keep_the_table_is_not_refused(code):
    assert rules.find_refusal(COMPLETE, find(FINAL), code) is None


@pytest.mark.parametrize("code", [CODE._replace(version=2), keeping(default=9)])
def test_a_higher_version_or_another_default_is_compared_once(code):
    assert rules.list_unchecked(COMPLETE, CODE) == []
    assert rules.list_unchecked(COMPLETE, code) == ["cents"]
    entered = rules.plan_status(COMPLETE, find(FINAL, hosts=(3,)), code, 3, FILL)
    assert rules.list_unchecked(entered, code) == []


def test_hosts_with_two_defaults_do_not_keep_changing_the_status_before_they_are_listed():
    assert rules.plan_status(COMPLETE, find(FINAL), keeping(default=9), 3, FILL) == COMPLETE


def test_a_wait_names_its_host_or_its_key():
    assert "host-2" in rules.explain_wait(enter(EMPTY, 1), find(NEW), CODE)
    held = rules.note_progress(STARTED, Progress("k", ("bad",)))
    assert "'bad'" in rules.explain_wait(held, find(NEW), CODE)
    assert rules.explain_wait(STARTED, find(NEW), CODE) is None
