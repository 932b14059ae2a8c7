"""Turns the entries of `beat_schedule` into schedules, whose jobs publish the entries' tasks."""

import uuid
from collections.abc import Collection, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any

from celery import Signature, schedules
from celery.beat import BeatLazyFunc

from holon_actors.durable import Schedule
from holon_actors.errors import ConfigError
from holon_actors.flows import current_call, flow
from holon_actors.integrations.celery.application import DEFAULT_SCHEDULER
from holon_actors.integrations.celery.task_store import TaskStore

# This is above all priorities of Celery, so that no backlog delays the publishing.
_PRIORITY = 256
_OWN_BEAT = 'set beat_scheduler = "celery.beat:Scheduler", and run `celery beat` for all entries'


def schedules_of(app: Any) -> list[Schedule]:
    """Return the schedules of an application. Raises `ConfigError`.

    There are none if it names another scheduler, because that one runs `beat_schedule` too.
    """
    if app.conf.beat_scheduler != DEFAULT_SCHEDULER:
        return []
    declared = []
    for name, entry in app.conf.beat_schedule.items():
        try:
            declared.append(_schedule_of(app, name, entry))
        except ConfigError as error:
            raise ConfigError(f"beat_schedule[{name!r}]: {error}") from None
    return declared


def _schedule_of(app: Any, name: str, entry: Mapping[str, Any]) -> Schedule:
    if "task" not in entry or "schedule" not in entry:
        raise ConfigError('it needs the keys "task" and "schedule"')
    times = schedules.maybe_schedule(entry["schedule"], app=app)
    is_cron = type(times) is schedules.crontab
    if type(times) not in (schedules.crontab, schedules.schedule) or times.nowfun:
        raise ConfigError(f"Holon runs only intervals and crontabs without nowfun: {_OWN_BEAT}")

    def publish(due: datetime) -> None:
        if not is_cron or due.astimezone(app.timezone).isoweekday() % 7 in times.day_of_week:
            _publish(app, entry)

    publishing = flow(publish, name=f"celery.beat.{name}", isolation="thread")
    if is_cron:
        schedule = Schedule(publishing, _cron_of(times), tz=_zone_of(app), name=name)
    else:
        schedule = Schedule(publishing, every=times.run_every, name=name)
    schedule._options = replace(schedule._options, priority=_PRIORITY)
    return schedule


def _cron_of(crontab: Any) -> str:
    days = _field_of(crontab.day_of_month, 31)
    # Given days and weekdays, cron runs when either matches, and Celery only when both do. The job
    # then checks the weekday.
    weekdays = _field_of(crontab.day_of_week, 7) if days == "*" else "*"
    time_of_day = f"{_field_of(crontab.minute, 60)} {_field_of(crontab.hour, 24)}"
    return f"{time_of_day} {days} {_field_of(crontab.month_of_year, 12)} {weekdays}"


def _field_of(values: Collection[int], possible: int) -> str:
    return "*" if len(values) == possible else ",".join(map(str, sorted(values)))


def _zone_of(app: Any) -> str:
    if not app.conf.timezone and not app.conf.enable_utc:
        raise ConfigError("a crontab needs the setting timezone, as workers may differ in theirs")
    return str(app.timezone)


def _publish(app: Any, entry: Mapping[str, Any]) -> None:
    # The id follows from the due time, so that a crash does not publish the task twice.
    task_id = str(uuid.uuid5(uuid.NAMESPACE_OID, current_call().job_id or ""))
    if TaskStore.of(app).has_job(task_id):
        return
    args = [_evaluated(value) for value in entry.get("args") or ()]
    kwargs = {name: _evaluated(value) for name, value in (entry.get("kwargs") or {}).items()}
    options = {"task_id": task_id} | (entry.get("options") or {})
    Signature(entry["task"], args, kwargs, app=app).apply_async(**options)


def _evaluated(argument: Any) -> Any:
    return argument() if isinstance(argument, BeatLazyFunc) else argument
