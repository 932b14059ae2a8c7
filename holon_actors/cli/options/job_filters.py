"""The options that select jobs of a store, and the types for points in time."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.options.params import DURATION
from holon_actors.errors import ConfigError
from holon_actors.jobs import STATUSES

if TYPE_CHECKING:
    from holon_actors.durable.client import JobFilter

    TimeType = click.ParamType[datetime | float]
else:  # older versions of click have no generic class
    TimeType = click.ParamType


# The names of the filters' parameters. `--key` is "job_key", because `--security` uses "key".
FILTERS = (
    "status",
    "flow",
    "job_key",
    "tag",
    "since",
    "until",
    "error",
    "cause",
    "finished_since",
    "finished_until",
    "retrying",
)
FILTER_FLAGS = "--status, --flow, --key, --tag, --error and others"

_EXAMPLES = "such as 2027-01-04T07:00Z or 2027-01-04T08:00+01:00"


class _DelayType(TimeType):
    """A duration in seconds, or a time with a zone."""

    name = "time"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> datetime | float:
        text = str(value).strip()
        starts_with_year = text[:4].isdigit() and text[4:5] == "-"
        if not starts_with_year:
            return DURATION.convert(value, param, ctx)
        try:
            time = datetime.fromisoformat(text.upper())
        except ValueError:
            self.fail(f"{value!r} is not a valid time, {_EXAMPLES}", param, ctx)
        if time.tzinfo is None:
            self.fail(f"{value!r} has no time zone: write a time {_EXAMPLES}", param, ctx)
        return time


class _PastType(_DelayType):
    """A time with a zone, or a duration that counts back from now."""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> datetime:
        try:
            parsed = super().convert(value, param, ctx)
        except click.BadParameter:
            # A value that starts like a date, or that may mean months, keeps its own error.
            text = str(value).strip()
            if text[4:5] == "-" or text.endswith("M"):
                raise
            parsed = None
        if isinstance(parsed, datetime):
            return parsed
        # A bare number may be meant as a year or a Unix time, and would select other jobs.
        if parsed is None or not str(value).strip()[-1].isalpha():
            expected = f"a time, {_EXAMPLES}, nor a duration with a unit, such as 2h"
            self.fail(f"{value!r} is neither {expected}", param, ctx)
        try:
            return datetime.now(UTC) - timedelta(seconds=parsed)
        except OverflowError:
            self.fail(f"{value!r} is too long ago", param, ctx)


DELAY = _DelayType()


def filter_options[F: Callable[..., Any]](function: F) -> F:
    """Add the options of `FILTERS`. Each is passed on as a tuple, for `only_value`."""
    described: dict[tuple[str, ...], dict[str, Any]] = {
        ("--status",): {"type": click.Choice(STATUSES), "help": "Only the jobs with this status."},
        ("--flow",): {"metavar": "NAME", "help": "Only the jobs of this flow."},
        ("--key", "job_key"): {
            "metavar": "KEY",
            "help": "Only the jobs with this key. With `send`, deliver only the first event with "
            "this name and key.",
        },
        ("--tag",): {"metavar": "TAG", "help": "Only the jobs with this tag."},
        ("--since",): {
            "type": _PastType(),
            "help": "Only the jobs submitted at this time or later: 2027-01-04T07:00Z, or 2h for "
            "two hours ago.",
        },
        ("--until",): {"type": _PastType(), "help": "Only the jobs submitted before this time."},
        ("--error",): {
            "metavar": "TEXT",
            "help": "Only the jobs whose error has this text in its class or message, in any "
            "letter case. For a retrying job, that is the error of its last attempt.",
        },
        ("--cause",): {
            "metavar": "CAUSE",
            "help": "Only the jobs of the group for which `holon jobs errors` prints this cause.",
        },
        ("--finished-since",): {
            "type": _PastType(),
            "help": "Only the jobs that finished at this time or later.",
        },
        ("--finished-until",): {
            "type": _PastType(),
            "help": "Only the jobs that finished before this time.",
        },
    }
    function = click.option(
        "--retrying",
        is_flag=True,
        callback=lambda _ctx, _param, is_set: (True,) if is_set else (),
        help="Only the jobs that wait in the backoff of a retry.",
    )(function)
    for names, settings in reversed(described.items()):
        function = click.option(*names, multiple=True, **settings)(function)
    return function


def only_value(name: str, values: tuple[Any, ...]) -> Any:
    """Return the value of a filter, or None. Raises UsageError if it was given more than once, as
    an ignored condition would select more jobs.
    """
    if len(set(values)) > 1:
        raise click.UsageError(f"{_flag_of(name)} can be given only once")
    return values[0] if values else None


def _flag_of(name: str) -> str:
    return "--" + name.removeprefix("job_").replace("_", "-")


def filter_in(options: dict[str, Any]) -> JobFilter:
    """Return the filter for the values of `only_value`. Raises `ConfigError` and UsageError."""
    from holon_actors.durable import client  # noqa: PLC0415  # only with a store

    for since, until in (("since", "until"), ("finished_since", "finished_until")):
        if options[since] and options[until] and options[since] > options[until]:
            raise ConfigError(
                f"{_flag_of(since)} is later than {_flag_of(until)}, so no job can match"
            )
    filters = {name.removeprefix("job_"): options[name] for name in FILTERS}
    return client.checked_filter(filters, _flag_of)
