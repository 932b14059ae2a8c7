"""Which write of a key has its row, and who gets the refusal of one."""

from types import SimpleNamespace

from holon_actors.storage.store import Layout, TableRow
from holon_actors.stored.core.authors import Author
from holon_actors.stored.core.key_row import KeyRow, PastRefusals
from holon_actors.stored.core.start_loops import StartLoop
from holon_actors.stored.core.suspects import Suspects

LAYOUT = Layout("wallet", (("cents", "bigint"),), 1)


def load(stored=(1,), *, is_certain=True, past=None, **changes):
    facts = {
        "layout": LAYOUT,
        "is_filling": False,
        "has_constraints": False,
        "user_tables": None,
    } | changes
    rules = SimpleNamespace(**facts)
    return KeyRow(rules, "ada", stored, has_state=True, is_certain=is_certain, past=past)


def change(row, values):
    row.stage(values)
    row.note_state(exists=values is not None)
    return row.take()


def test_only_a_changed_row_is_written():
    row = load()
    assert change(row, (1,)) is None
    assert change(row, (2,)) == TableRow(LAYOUT, "ada", (2,))
    assert change(row, None) == TableRow(LAYOUT, "ada", None)
    assert row.take() is None


def test_each_write_has_its_row_during_a_fill_and_none_before():
    assert load(is_filling=True).take().values == (1,)
    assert change(load(layout=None), (2,)) is None


def test_a_state_that_may_have_loaded_differently_gets_its_row_once():
    row = load(is_certain=False)
    assert (row.take().values, row.take()) == ((1,), None)


def test_a_state_that_does_not_fit_keeps_its_row_until_it_is_deleted():
    row = load(None)
    assert row.take() is None
    assert change(row, None) == TableRow(LAYOUT, "ada", None)


def test_a_delete_replaces_the_row_also_in_the_repetition_of_its_write():
    row = load()
    row.note_delete()
    assert change(row, (1,)).is_replaced
    row.take_back()
    assert row.take() == TableRow(LAYOUT, "ada", (1,), is_replaced=True)
    assert row.take() is None


def test_messages_have_their_own_writes_under_a_constraint_or_after_a_refusal():
    assert not load().needs_own_writes
    assert load(has_constraints=True).needs_own_writes
    assert load(past=PastRefusals(Suspects(), StartLoop())).needs_own_writes


def checkpoint(row, values, insert_count=0):
    """Return the author of a new checkpoint."""
    author = Author()
    row.stage(values)
    row.note_state(exists=True)
    row.note_author(author, insert_count)
    return author


def test_only_new_values_and_inserts_can_cause_a_refusal():
    row = load()
    checkpoint(row, (1,))
    changer = checkpoint(row, (2,))
    inserter = checkpoint(row, (2,), insert_count=1)
    checkpoint(row, (2,), insert_count=1)
    row.take()
    checkpoint(row, (3,))
    assert row.authors.list_causes() == [changer, inserter]


def test_any_author_can_cause_the_refusal_of_a_row_without_new_values():
    row = load(is_certain=False)
    author = checkpoint(row, (1,))
    row.take()
    assert row.authors.list_causes() == [author]


def test_a_write_that_is_taken_back_keeps_its_causes_and_takes_no_further_insert():
    row = load()
    first = checkpoint(row, (2,))
    row.take()
    second = checkpoint(row, (3,))
    row.take_back()
    assert row.authors.blocks_insert(second)
    row.take()
    assert set(row.authors.list_causes()) == {first, second}
