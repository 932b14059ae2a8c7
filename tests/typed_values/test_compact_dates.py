from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import Annotated, Any

import pytest
from pydantic import AfterValidator, AwareDatetime, BaseModel, create_model

from holon_actors.flows import FlowInputError, coerce_input, flow
from holon_actors.typed_values.hint_checks import check_of, with_compact_dates

MARCH = date(2024, 3, 1)
SAME = AfterValidator(lambda value: value)


@dataclass
class Visit:
    type: date  # a name that core schemas use, too
    default: datetime | None = None


class Model(BaseModel):
    day: date


@pytest.mark.parametrize(
    ("hint", "value", "right"),
    [
        (date, "20240301", MARCH),
        (date, "18480301", date(1848, 3, 1)),
        (datetime, "20240301", datetime(2024, 3, 1)),
        (datetime, "202403011015", datetime(2024, 3, 1, 10, 15)),
        (datetime, "20240301101530", datetime(2024, 3, 1, 10, 15, 30)),
        (datetime, "20240301T101530.5Z", datetime(2024, 3, 1, 10, 15, 30, 500_000, UTC)),
        (time, "1015", time(10, 15)),
        (time, "101530", time(10, 15, 30)),
        (date | None, "20240301", MARCH),
        (date | str, "20240301", "20240301"),
        (list[date], ["20240301"], [MARCH]),
        (dict[date, tuple[date, ...]], {"20240301": ["20240301"]}, {MARCH: (MARCH,)}),
        (Visit, {"type": "20240301"}, Visit(MARCH)),
        (Model, {"day": "20240301"}, Model(day=MARCH)),
    ],
)
def test_a_text_of_digits_is_a_date_if_it_can_be_one(hint: Any, value: Any, right: Any) -> None:
    assert check_of(hint)(value) == right


@pytest.mark.parametrize(
    ("hint", "value", "right"),
    [
        (datetime, 1_709_251_200, datetime(2024, 3, 1, tzinfo=UTC)),
        (datetime, "1709251200", datetime(2024, 3, 1, tzinfo=UTC)),
        (datetime, 946_684_800_000, datetime(2000, 1, 1, tzinfo=UTC)),
        (datetime, "946684800000", datetime(2000, 1, 1, tzinfo=UTC)),
        (datetime, 20_241_301, datetime.fromtimestamp(20_241_301, UTC)),  # there is no 13th month
        (datetime, 12_340_101, datetime.fromtimestamp(12_340_101, UTC)),
        (datetime, 0.5, datetime.fromtimestamp(0.5, UTC)),
        (date, 1_709_251_200, MARCH),
        (time, 1015, time(0, 16, 55, tzinfo=UTC)),
        (timedelta, 20_240_301, timedelta(seconds=20_240_301)),
        (datetime | int, 20_240_301, 20_240_301),
        (datetime, datetime(2024, 3, 1), datetime(2024, 3, 1)),
    ],
)
def test_other_numbers_stay_seconds(hint: Any, value: Any, right: Any) -> None:
    assert check_of(hint)(value) == right


@pytest.mark.parametrize(
    ("hint", "value", "spellings"),
    [
        (date, 20_240_301, '"2024-03-01" or "1970-08-23"'),
        (datetime, 20_240_301, '"2024-03-01" or "1970-08-23T06:18:21Z"'),
        (datetime, 20_240_301.0, '"2024-03-01" or "1970-08-23T06:18:21Z"'),
        (datetime, 20_240_301_101_530, '"2024-03-01T10:15:30" or "2611-05-23T17:51:41Z"'),
        (list[date], [20_240_301], '"2024-03-01" or "1970-08-23"'),
    ],
)
def test_a_number_that_can_be_a_date_is_refused_with_both_spellings(
    hint: Any, value: Any, spellings: str
) -> None:
    def month(when: Any) -> None: ...

    month.__annotations__["when"] = hint
    with pytest.raises(FlowInputError) as caught:
        coerce_input(flow(month), value)
    assert "ambiguous" in caught.value.reason
    assert f"write {spellings}, got 20240301" in caught.value.reason


@pytest.mark.parametrize(
    ("text", "spellings"),
    [
        ("45352", '"2024-03-01" or "1970-01-01T12:35:52Z"'),  # of a spreadsheet
        ("45352.75", '"2024-03-01T18:00:00" or "1970-01-01T12:35:52Z"'),
        ("2024", '"YYYY-MM-DD" or "1970-01-01T00:33:44Z"'),
        ("202403", '"YYYY-MM-DD" or "1970-01-03T08:13:23Z"'),
        ("31122024", '"YYYY-MM-DD" or "1970-12-27T05:00:24Z"'),
    ],
)
def test_a_text_of_few_digits_is_no_moment_in_the_seventies(text: str, spellings: str) -> None:
    for hint in (datetime, list[datetime]):
        with pytest.raises(ValueError, match=f"write {spellings}"):
            check_of(hint)(text if hint is datetime else [text])
    assert check_of(datetime | int)(text.partition(".")[0]) == int(float(text))
    assert check_of(datetime)("0") == datetime(1970, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90s", 90),
        ("1h30m", 5400),
        ("250ms", 0.25),
        ("5", 5),
        ("-PT5S", -5),
        ("01:30:00", 5400),
        ("2 days, 1:00:00", 176_400),
    ],
)
def test_durations_have_their_common_spellings(text: str, seconds: float) -> None:
    assert check_of(timedelta)(text) == timedelta(seconds=seconds)
    assert check_of(timedelta | str)(text) == text


def test_an_unclear_duration_is_refused() -> None:
    for text in ("1h30", "1,5h", "soon", "9" * 18 + "d"):
        with pytest.raises(ValueError, match="timedelta"):
            check_of(timedelta)(text)


def test_an_alias_of_a_date_may_be_used_twice() -> None:
    type Day = date
    assert check_of(tuple[Day, Day])(["20240301", "2024-03-01"]) == (MARCH, MARCH)


def test_a_schema_without_dates_is_left_alone() -> None:
    schema = {"type": "list", "items_schema": {"type": "int"}}
    assert with_compact_dates(schema) is schema


@pytest.mark.parametrize(
    "hint",
    [date | datetime, datetime | date | None, Annotated[date, SAME] | Annotated[datetime, SAME]],
)
@pytest.mark.parametrize("value", [MARCH, datetime(2024, 3, 1), datetime(2024, 3, 1, tzinfo=UTC)])
def test_a_date_and_a_midnight_keep_their_classes_in_a_union(hint, value):
    found = check_of(create_model("Due", at=(hint, ...)))({"at": value.isoformat()}).at
    assert (type(found), found) == (type(value), value)


def test_a_midnight_that_the_other_choice_rejects_is_still_a_date():
    assert check_of(date | AwareDatetime)("2024-03-01T00:00:00") == MARCH
