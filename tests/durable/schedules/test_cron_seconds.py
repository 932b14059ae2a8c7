"""Cron expressions with seconds, on the days on which the clocks change."""

from datetime import UTC, datetime, timedelta
from itertools import islice

import pytest

from holon_actors.persistence.rows.schedule_times import Times, moment_of, time_of

CHANGES = [
    ("Europe/Berlin", datetime(2026, 3, 29, 1, tzinfo=UTC)),
    ("Europe/Berlin", datetime(2026, 10, 25, 1, tzinfo=UTC)),
    ("Australia/Lord_Howe", datetime(2026, 4, 4, 15, tzinfo=UTC)),  # by half an hour
    ("Australia/Lord_Howe", datetime(2026, 10, 3, 15, 30, tzinfo=UTC)),
    ("America/Santiago", datetime(2026, 9, 6, 4, tzinfo=UTC)),  # at midnight
]


def times(cron, zone, after, limit):
    found = Times(cron, None, zone).after(time_of(after.timestamp()))
    return [f"{moment_of(time):%d %H:%M:%S}" for time in islice(found, limit)]


@pytest.mark.parametrize(("zone", "change"), CHANGES)
@pytest.mark.parametrize("cron", ["15 2", "0,45 0-3", "*/20 2", "30 *"])
def test_the_second_zero_changes_no_time(zone, change, cron):
    for minutes in range(-90, 90, 10):
        after = change + timedelta(minutes=minutes)
        assert times(f"0 {cron} * * *", zone, after, 6) == times(f"{cron} * * *", zone, after, 6)


def test_the_skipped_seconds_of_a_day_are_one_time_at_the_change():
    zone, change = CHANGES[0]
    found = times("10,40 30 2 * * *", zone, change - timedelta(hours=1), 3)
    assert found == ["29 01:00:00", "30 00:30:10", "30 00:30:40"]


def test_repeated_seconds_count_once():
    zone, change = CHANGES[1]
    found = times("10,40 30 2 * * *", zone, change - timedelta(hours=1), 3)
    assert found == ["25 00:30:10", "25 00:30:40", "26 01:30:10"]
    assert times("10,40 30 2 * * *", zone, change, 1) == ["26 01:30:10"]
