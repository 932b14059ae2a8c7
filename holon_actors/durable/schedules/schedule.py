"""`Schedule`: what users declare or store. Its constructor checks all arguments, so that a wrong
cron expression or time zone fails where it is written.
"""

from collections.abc import Callable, Iterable
from datetime import tzinfo
from enum import Enum
from typing import Any, Literal, Protocol

from holon_actors.durable.client import ID_MAX, SubmitOptions
from holon_actors.durable.schedules.scheduled_jobs import check_default_input, default_input
from holon_actors.errors import ConfigError
from holon_actors.flows import Args, Flow
from holon_actors.flows.catalog import Catalog
from holon_actors.flows.durations import Duration, seconds_of
from holon_actors.persistence.cron_checks import check_cron, check_zone
from holon_actors.persistence.rows import Times, time_of
from holon_actors.typed_values.setting_checks import check_one_of, require
from holon_actors.util.libraries import django_app, package_of_task

Catchup = Literal["latest", "all", "skip"]

# The name has to leave room for the time in the id of each job.
_NAME_MAX = ID_MAX - len("@2026-03-29T01:00:00.000001Z")
_EVERY_MAX_S = 100 * 365 * 86_400


class _Default(Enum):
    TIME = "the scheduled time"

    def __repr__(self) -> str:
        return "<the scheduled time>"


class _Task(Protocol):
    @property
    def module_path(self) -> str: ...


class Schedule:
    """Runs a flow as a job at regular times, given by a cron expression or an interval.

    Declare it in the `schedules` of a `DurableEngine`, or store it with `put_schedule`.

    Each time has one job, with the id `NAME@2026-03-29T01:00:00Z`, however many engines run. There
    is none for a time before the schedule was first started or stored.

    If engines declare different schedules with one name, the engine that started last decides. A
    stored schedule waits while a running engine declares its name.

    Missed times that get no job are logged and counted. A cron expression whose minute or hour
    starts with `*` follows elapsed time when daylight saving changes the clocks.

    Example:
        from holon_actors import DurableEngine, Schedule

        mornings = Schedule("report", cron="0 7 * * mon-fri", tz="Europe/Lisbon")
        await DurableEngine("shop.db").put_schedule(mornings)

    Args:
        flow: a flow or function, or the name of a flow. An engine that declares the schedule
            registers the flow, or needs one with that name in `flows`. A `@task` of Django stands
            for its name, and gets no arguments by default.
        cron: minute, hour, day, month and weekday, as in "30 2 * * *". With six fields, the first
            is the second. "@hourly", "@daily" or "@midnight", "@weekly", "@monthly", and "@yearly"
            or "@annually" stand for the start of that period. A week starts on Sunday.
        every: an interval, instead of `cron`. It counts from 1970, so "1h" is each full hour.
        tz: the time zone of `cron` and of the default input, such as "Europe/Berlin". A fixed time
            of day that daylight saving skips runs at the transition, and one that it repeats runs
            once.
        name: identifies the schedule in the store. By default it is the flow's name.
        input: the input of each job. By default it is the scheduled time, as an aware `datetime`,
            or nothing if the flow has no parameter. A parameter with a default gets the time only
            if its hint takes one. `Args()` keeps the function's defaults in any case.
        timeout: the `timeout` of each job.
        catchup: which of the missed times get a job later: the "latest", "all", or none ("skip").
        overlap: whether to create a job while the previous one is unfinished and not paused.
            Otherwise such a time is missed, and `catchup` applies to it.
        key: the `key` of each job.
        tags: the `tags` of each job.

    Raises:
        ConfigError: an argument is invalid.
    """

    def __init__(
        self,
        flow: Flow[Any, Any] | Callable[..., Any] | _Task | str,
        cron: str | None = None,
        *,
        every: Duration | None = None,
        tz: str | tzinfo = "UTC",
        name: str | None = None,
        input: Any = _Default.TIME,  # noqa: A002  # the name that users expect
        timeout: Duration | None = None,
        catchup: Catchup = "latest",
        overlap: bool = False,
        key: str | None = None,
        tags: str | Iterable[str] | None = None,
    ) -> None:
        # The queue of a Django task.
        self._queue: str | None = None
        priority = 0
        if package_of_task(flow):
            app = django_app()
            require("Schedule(flow)", flow, app is not None, "a flow, without Holon's Django app")
            flow, input = app._scheduled_call(flow, Args() if input is _Default.TIME else input)  # noqa: A001
            self._queue = input["queue_name"]
            priority = input["priority"]
        is_flow = 0 < len(flow) <= _NAME_MAX if isinstance(flow, str) else callable(flow)
        require("Schedule(flow)", flow, is_flow, "a flow, a function, or the name of a flow")
        is_name = 0 < len(name) <= _NAME_MAX if isinstance(name, str) else name is None
        require("Schedule(name)", name, is_name, f"a string of 1 to {_NAME_MAX} characters")
        check_one_of("Schedule(catchup)", catchup, ("latest", "all", "skip"))
        require("Schedule(overlap)", overlap, isinstance(overlap, bool), "True or False")
        self.flow: Flow[Any, Any] | str
        if isinstance(flow, str):
            # This makes a plain `str` of a subclass, such as a member of a `StrEnum`.
            self.flow = str.__str__(flow)
            self.name = str.__str__(name or flow)
        else:
            served = Catalog().add(name, flow)
            self.flow = served.flow
            self.name = served.name
        self.catchup = catchup
        self.overlap = overlap
        self._options = SubmitOptions.checked(
            "Schedule", timeout=timeout, priority=priority, key=key, tags=tags
        )
        self.timeout = self._options.timeout_s
        self.key = self._options.key
        self.tags = tuple(self._options.tags or ())
        self._times = _times_of(cron, every, check_zone("Schedule", tz))
        self._input = input
        if not self._has_input and not isinstance(self.flow, str):
            check_default_input(self.flow)

    @property
    def expression(self) -> str:
        """The cron expression, or a string such as "every 10s"."""
        return self._times.expression

    @property
    def tz(self) -> str:
        """The name of the time zone."""
        return self._times.tz

    @property
    def _has_input(self) -> bool:
        return self._input is not _Default.TIME

    def _input_at(self, time: int, flow: Flow[Any, Any]) -> Any:
        if self._has_input:
            return self._input
        check_default_input(flow)
        return default_input(flow, self._times, time)

    def __repr__(self) -> str:
        return f"<schedule {self.name!r}: {self.expression} ({self.tz})>"


def _times_of(cron: str | None, every: Duration | None, tz: str) -> Times:
    if (cron is None) == (every is None):
        raise ConfigError('Schedule: pass either cron="30 2 * * *" or every="10s"')
    if every is not None:
        seconds = seconds_of("Schedule(every)", every)
        require("Schedule(every)", every, 0.001 <= seconds <= _EVERY_MAX_S, "1 ms to 100 years")
        return Times(None, time_of(seconds), tz)
    return check_cron("Schedule", cron, tz)
