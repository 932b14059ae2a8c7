"""Checks the `cron` and the `tz` of a schedule or a reminder. `call` names it in the errors."""

from datetime import UTC, tzinfo
from functools import lru_cache
from zoneinfo import ZoneInfo

from cronsim import CronSimError

from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import Times
from holon_actors.typed_values.setting_checks import check_one_of, invalid_setting, require

# The characters of an expression. Even a list of all values of all fields has fewer.
_CRON_MAX = 1_024
# The store gets the five fields, because Holon 0.17.0 reads only those.
_NICKNAMES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}


def check_cron(call: str, cron: object, zone_name: str) -> Times:
    """Return the times of an expression. Raises `ConfigError`."""
    expected = 'minute, hour, day, month and weekday, such as "30 2 * * *"'
    require(f"{call}(cron)", cron, isinstance(cron, str), expected)
    expression = " ".join(str(cron).split())
    if expression.startswith("@"):
        check_one_of(f"{call}(cron)", expression, tuple(_NICKNAMES))
        expression = _NICKNAMES[expression]
    times = Times(expression, None, zone_name)
    is_short = len(times.expression) <= _CRON_MAX
    require(f"{call}(cron)", cron, is_short, f"at most {_CRON_MAX:,} characters")
    try:
        has_time = _has_time(times)
    except (CronSimError, ValueError) as error:
        reason = str(error).lower()
        raise ConfigError(f"{call}(cron={cron!r}): {reason}: expected {expected}") from None
    require(f"{call}(cron)", cron, has_time, "an expression that some date matches")
    return times


@lru_cache(maxsize=256)  # A handler may set the same reminder with each message.
def _has_time(times: Times) -> bool:
    return times.next_after(0) is not None


def check_zone(call: str, tz: str | tzinfo) -> str:
    """Return the name of a time zone. Raises `ConfigError`."""
    name: object = tz
    if tz is UTC:
        name = "UTC"
    elif isinstance(tz, ZoneInfo):
        name = tz.key
    expected = 'the name of a time zone, such as "Europe/Berlin"'
    require(f"{call}(tz)", tz, isinstance(name, str), expected)
    try:
        return str(Times(None, None, str(name)).zone)
    except KeyError, ValueError, OSError:
        advice = "a system without time zones needs `pip install tzdata`"
        raise invalid_setting(f"{call}(tz)", tz, f"{expected} ({advice})") from None
