"""The table of changes: every reader ends with the same rows, whenever it looks."""

from __future__ import annotations

import random
from typing import Any

from holon_actors.actors.admin.change_table import Changes, ChangeTable


class Reader:
    """Follows a table by its changes alone."""

    def __init__(self) -> None:
        self.revision = 0
        self.rows: dict[int, tuple[list[Any], list[Any]]] = {}

    def take(self, changes: Changes) -> None:
        if changes.whole:
            self.rows.clear()
        for number in changes.removed:
            self.rows.pop(number, None)
        for number, *fixed in changes.added:
            self.rows[number] = fixed, []
        for number, *values in changes.changed:
            self.rows[number] = self.rows[number][0], values
        self.revision = changes.revision


def update(table: ChangeTable, rows: dict[str, int]) -> None:
    table.begin()
    for key, value in rows.items():
        table.put(key, (value,), lambda key=key: (key,))
    table.end()


def test_only_changes_are_given_to_a_reader_that_has_the_rest() -> None:
    table = ChangeTable()
    update(table, {"a": 1, "b": 1, "c": 1})
    first = table.changes(0)
    assert first.whole
    assert first.added == [[1, "a"], [2, "b"], [3, "c"]]
    assert first.changed == [[1, 1], [2, 1], [3, 1]]

    update(table, {"a": 1, "b": 2, "d": 1})
    assert table.changes(first.revision) == Changes(
        revision=2, whole=False, added=[[4, "d"]], changed=[[2, 2], [4, 1]], removed=[3]
    )
    assert table.changes(2) == Changes(revision=2, whole=False)


def test_a_row_that_is_put_again_after_its_end_is_another_row() -> None:
    table = ChangeTable()
    update(table, {"a": 1})
    update(table, {})
    assert table.number_of("a") == 0
    update(table, {"a": 1})
    changes = table.changes(1)
    assert (changes.removed, changes.added) == ([1], [[2, "a"]])


def test_a_reader_from_before_the_known_removals_begins_anew() -> None:
    table = ChangeTable(removed_max=2)
    update(table, {"a": 1, "b": 1, "c": 1, "d": 1})
    update(table, {"d": 1})
    assert table.changes(1).whole
    assert not table.changes(2).whole


def test_a_reader_of_another_table_begins_anew() -> None:
    table = ChangeTable()
    update(table, {"a": 1})
    assert table.changes(7).whole


def test_readers_that_look_at_any_time_have_the_rows_of_the_table() -> None:
    rng = random.Random(23)
    table = ChangeTable(removed_max=30)
    readers = [Reader() for _ in range(5)]
    rows: dict[str, int] = {}
    for _ in range(400):
        for _ in range(rng.randrange(8)):
            rows[str(rng.randrange(40))] = rng.randrange(3)
        for key in rng.sample(sorted(rows), min(len(rows), rng.randrange(4))):
            del rows[key]
        update(table, rows)
        for reader in rng.sample(readers, 2):
            reader.take(table.changes(reader.revision))
            assert dict(fixed + values for fixed, values in reader.rows.values()) == rows
