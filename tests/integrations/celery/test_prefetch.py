"""When a worker takes tasks beyond its free slots, and when it gives them back."""

from holon_actors.durable.consumer.prefetch import Prefetch
from holon_actors.integrations.celery.slots import Slots


def test_only_jobs_that_have_waited_are_prefetched_and_none_overtakes():
    prefetch = Prefetch()
    assert prefetch.count_to_claim([10, 10, 10], free_slots=1, now=10) == 1
    assert prefetch.count_to_claim([10, 11, 10], free_slots=0, now=11) == 1
    assert prefetch.is_waiting
    assert prefetch.count_to_claim([11, 10], free_slots=0, now=12) == 2
    assert not prefetch.is_waiting


def test_old_jobs_that_have_just_appeared_are_first_left_to_others():
    prefetch = Prefetch()
    for now in (100, 200):
        assert prefetch.count_to_claim([1, 2, 3], free_slots=1, now=now) == 1
        assert prefetch.count_to_claim([2, 3], free_slots=0, now=now + 1) == 2
        assert prefetch.count_to_claim([], free_slots=0, now=now + 2) == 0


def test_a_long_task_stops_the_prefetch_of_a_blocking_pool_until_a_short_one():
    slots = Slots(blocks_when_full=True)
    slots.note_claim("long", 0)
    slots.note_claim("short", 0)
    slots.note_receipt("long", 5)
    assert slots.check_blocked(5.1) == []
    assert slots.check_blocked(6) == ["short"]
    slots.free("short", 6)
    slots.free("long", 9)
    assert (slots.free_among(1), slots.is_prefetch_useful) == (1, False)
    slots.note_receipt("short", 10)
    slots.free("short", 10.01)
    assert slots.is_prefetch_useful
