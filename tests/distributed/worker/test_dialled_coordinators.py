"""Which coordinators a worker dials, besides those in its `join`."""

import pytest

from holon_actors.distributed.worker.dialled_coordinators import DialledCoordinators

# Each letter is a coordinator. A row has `join`, the lists of members, and what each list adds.
CASES = {
    "an unchanged group": ("abc", ["abc", "abc"], ["", ""]),
    "members that join omits": ("a", ["abc", "abc"], ["", ""]),
    "a proxy": ("p", ["abc", "abd"], ["", ""]),
    "a replacement": ("abc", ["abc", "ab", "abd", "abd"], ["", "", "d", ""]),
    "a replacement before the start": ("abc", ["abd"], ["d"]),
    "a replacement beside omitted members": ("a", ["abc", "ab", "abd"], ["", "", "d"]),
    "a group that grows": ("abc", ["abc", "abcd"], ["", "d"]),
    "a group that has grown before the start": ("abc", ["abcd"], [""]),
    "a group that has grown, and then shrinks": ("abc", ["abcd", "abd"], ["", "d"]),
    "a list that is out of date": ("abc", ["abd", "abc", "abd"], ["d", "", ""]),
    "all replaced": ("abc", ["bcd", "cde", "def", "efg"], ["d", "e", "f", "g"]),
}


def list_urls(names):
    return [f"sim://{name}?peer=coordinator" for name in names]


@pytest.mark.parametrize(("join", "lists", "additions"), CASES.values(), ids=CASES)
def test_a_worker_dials_only_what_has_changed(join, lists, additions):
    dialled = DialledCoordinators([f"sim://{name}" for name in join])
    added = [dialled.add_members(list_urls(members)) for members in lists]
    assert added == [list_urls(names) for names in additions]
