"""The moments of a cron expression, with the same daylight saving rules for five and six fields."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from cronsim import CronSim

__all__ = ["moments_after"]


def moments_after(expression: str, start: datetime) -> Iterator[datetime]:
    """Yield the moments after `start`, in its time zone. One may repeat, and from the second pass
    of a repeated hour, some may lie in the first.
    """
    fields = expression.split()
    has_seconds = len(fields) == 6
    if not has_seconds or fields[1].startswith("*") or fields[2].startswith("*"):
        yield from CronSim(expression, start)
        return
    # `cronsim` treats only expressions without seconds as times of day.
    for local in CronSim(expression, start.replace(tzinfo=None)):
        moment = local.replace(tzinfo=start.tzinfo, fold=0)
        while _is_skipped(moment):
            moment = moment.replace(second=0) + timedelta(minutes=1)
        yield moment


def _is_skipped(moment: datetime) -> bool:
    return moment.astimezone(UTC).astimezone(moment.tzinfo) != moment
