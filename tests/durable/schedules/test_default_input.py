"""What a schedule without `input=` passes to a parameter that has a default."""

from __future__ import annotations

from datetime import UTC, date, datetime
from typing import TYPE_CHECKING, Annotated, Any, Optional

import pytest
from pydantic import AwareDatetime

from holon_actors import Args, ConfigError, Schedule, flow
from holon_actors.flows import FlowInputError
from holon_actors.testing import TestEngine

if TYPE_CHECKING:
    import datetime as dt

DUE = datetime(2030, 1, 2, tzinfo=UTC)
NO_HINT = object()


def report_with(hint, default, inputs):
    def report(value=default):
        inputs.append(value)

    if hint is not NO_HINT:
        report.__annotations__["value"] = hint
    return flow(report)


def run_once(report, *, is_stored=False, **options):
    schedules = [] if is_stored else [Schedule(report, every="1d", **options)]
    start = datetime(2030, 1, 1, 1, tzinfo=UTC)
    with TestEngine([report], schedules=schedules, start=start) as engine:
        if is_stored:
            engine.put_schedule(Schedule("report", every="1d"))
        engine.advance("1d")


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize(
    ("hint", "default", "expected"),
    [
        (NO_HINT, False, False),
        (bool, False, False),
        (int, 30, 30),
        (str | None, None, None),
        (list[datetime] | None, None, None),
        (Any, 30, 30),
        (Any, None, DUE),
        (datetime | None, None, DUE),
        (Optional[AwareDatetime], None, DUE),  # noqa: UP045
        (Annotated[datetime, "due"], datetime(2000, 1, 1, tzinfo=UTC), DUE),
        (date | None, None, DUE.date()),
    ],
)
def test_only_a_hint_that_takes_a_time_gets_the_due_time(hint, default, expected, is_stored):
    inputs = []
    run_once(report_with(hint, default, inputs), is_stored=is_stored)
    assert inputs == [expected]


@pytest.mark.parametrize("hint", [NO_HINT, "dt.datetime | None"])
def test_a_default_of_none_needs_a_hint_or_an_input(hint):
    inputs: list[dt.datetime | None] = []
    report = report_with(hint, None, inputs)
    with pytest.raises(ConfigError, match=r"pass input=Args\(\)"):
        Schedule(report, every="1d")
    run_once(report, input=Args())
    run_once(report, is_stored=True)
    assert inputs == [None, DUE]


@pytest.mark.parametrize(
    "times", [{"cron": "0 7 * * *"}, {"cron": "0 0,12 2 * *"}, {"every": "1h"}]
)
def test_a_date_is_refused_at_the_start_unless_the_schedule_is_due_at_midnight(times):
    schedule = Schedule(report_with(date | None, None, []), **times)
    with pytest.raises(FlowInputError, match=r"input=Args\(\)"), TestEngine(schedules=[schedule]):
        pass


def test_a_schedule_for_midnight_in_its_own_zone_passes_the_date():
    inputs = []
    schedule = Schedule(report_with(date, None, inputs), cron="0 0 * * *", tz="Asia/Tokyo")
    with TestEngine(schedules=[schedule], start=datetime(2030, 1, 1, tzinfo=UTC)) as engine:
        engine.advance("1d")
    assert inputs == [date(2030, 1, 2)]
