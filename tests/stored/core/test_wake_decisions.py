"""Who gets a wake or a nudge is decided from values alone. No test here has an event loop."""

import pytest

from holon_actors.persistence.rows import Name, Stored, entity_layouts, keys, pack
from holon_actors.storage.store import Row
from holon_actors.stored.core.recipients import (
    NUDGES_MAX,
    Hosts,
    HostWatches,
    Nudges,
    classify_hosts,
)
from holon_actors.stored.core.wakes import PAGE_ROWS, Poll

NOW = 1_000.0


def make_timer(key, due_at, value=None):
    row_key = entity_layouts.timers("Cart") + keys.time(due_at) + keys.text(key)
    return Row(row_key, 1, value or pack(key))


def make_marker(key, sent_at):
    _, (row_key, value) = entity_layouts.delivery(Name("Cart", key), Stored(b"", sent_at), b"1")
    return Row(row_key, 1, value)


def run_poll(rows, on_damage=pytest.fail):
    """Return the poll, the keys that it has found, and the number of its reads."""
    poll = Poll("Cart", NOW, on_damage)
    found = []
    read_count = 0
    while (page := poll.next_page) is not None:
        read_count += 1
        in_range = sorted(row for row in rows if page.start <= row.key < page.end)
        for due in poll.take_page(in_range[: page.limit]):
            poll.note_delay(due, NOW)
            found.append(due.key)
    return poll, found, read_count


def test_a_poll_finds_messages_first_and_then_due_reminders_by_their_times():
    timers = [make_timer("late", 900), make_timer("later", 990), make_timer("early", NOW + 1)]
    poll, found, _ = run_poll([*timers, make_marker("mail", 950)])
    assert found == ["mail", "late", "later"]
    assert poll.latest_reminder == (pytest.approx(100), "late")
    assert poll.oldest_message == (pytest.approx(50), "mail")


def test_a_poll_skips_the_backlog_of_a_key_without_reading_it():
    backlog = [make_marker("ada", 1 + number / 10) for number in range(5 * PAGE_ROWS)]
    _, found, read_count = run_poll([*backlog, make_marker("bob", 900)])
    assert found == ["ada", "bob"]
    assert read_count == 2


def test_a_loose_marker_wakes_its_key_and_has_no_delay():
    poll, found, _ = run_poll([Row(entity_layouts.inbox_markers("Cart") + b"1", 1, pack("ada"))])
    assert found == ["ada"]
    assert poll.oldest_message == poll.latest_reminder == (0, "")


def test_a_damaged_row_is_reported_and_holds_up_no_other():
    errors = []
    _, found, _ = run_poll([make_timer("ada", 1, b"\xc1"), make_timer("bob", 2)], errors.append)
    assert found == ["bob"]
    assert "damaged" in str(*errors)


@pytest.mark.parametrize(
    ("store_ids", "hosts"),
    [
        ([], Hosts.UNKNOWN),
        ([b""], Hosts.UNKNOWN),
        ([b"own", b""], Hosts.SAME_STORE),
        ([b"other"], Hosts.OTHER_STORE),
        ([None], Hosts.PLAIN),
        ([None, b"own"], Hosts.UNKNOWN),
    ],
)
def test_only_hosts_that_agree_show_whether_a_name_gets_stored_messages(store_ids, hosts):
    assert classify_hosts(store_ids, b"own") is hosts


def test_one_commit_nudges_each_key_once_and_only_so_many():
    nudges = Nudges({Name("Cart", "0")})
    assert not nudges.is_due(Name("Cart", "0"))
    assert nudges.is_due(Name("Cart", "new"))
    nudges.update(Name("Cart", str(number)) for number in range(NUDGES_MAX))
    assert not nudges.is_due(Name("Cart", "new"))


def test_a_name_without_a_host_is_reported_once_until_it_has_had_one():
    watches = HostWatches("Cart")
    assert watches.begin("Stock")
    assert not watches.begin("Stock")
    report = watches.end("Stock", Hosts.UNKNOWN)
    assert not report.is_error
    assert "Cart has sent messages to Stock, which has no host" in report.text
    assert watches.begin("Stock")
    assert watches.end("Stock", Hosts.UNKNOWN) is None
    assert watches.end("Stock", Hosts.SAME_STORE) is None
    assert watches.end("Stock", Hosts.OTHER_STORE).is_error
