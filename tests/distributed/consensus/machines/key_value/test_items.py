"""The order of the keys, however they come and go."""

from hypothesis import given
from hypothesis import strategies as st

from holon_actors.distributed.consensus.machines.key_value.items import Items
from tests.distributed.examples import some_examples

KEYS = st.text("ab\U0001f600", min_size=1, max_size=3)
STEPS = st.lists(st.tuples(st.sampled_from(["put", "delete"]), KEYS))
BOUNDS = st.one_of(st.just(""), KEYS)


@some_examples
@given(STEPS, BOUNDS, BOUNDS)
def test_a_range_is_what_sorting_all_keys_gives(steps, prefix, after):
    items = Items()
    present = set()
    for verb, key in steps:
        if verb == "put":
            items.put(key, b"", revision=1, lease=0)
            present.add(key)
        else:
            items.delete(key)
            present.discard(key)
        wanted = sorted(key for key in present if key.startswith(prefix) and key > after)
        assert list(items.matching(prefix, after)) == wanted


def test_a_range_after_many_writes_compares_few_keys():
    comparisons = 0

    class CountedKey(str):
        __slots__ = ()

        def __lt__(self, other):
            nonlocal comparisons
            comparisons += 1
            return super().__lt__(other)

    items = Items()
    items.load([(CountedKey(f"session/{number}"), b"", 1, 1, 0) for number in range(5_000)])
    assert len(list(items.matching("session/499"))) == 11
    comparisons = 0
    for number in range(50):
        items.put(CountedKey(f"setting/{number}"), b"", revision=2, lease=0)
    assert len(list(items.matching("setting/"))) == 50
    assert comparisons < 1_500
