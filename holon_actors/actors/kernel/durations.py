"""Converts the times that users give to actors, such as "30s", into seconds."""

from datetime import timedelta

from holon_actors.typed_values.setting_checks import Duration, invalid_setting


def parse_seconds(setting: str, duration: Duration) -> float:
    """Return a duration in seconds. Raises a `ConfigError` that names `setting`.

    A number of any type, such as NumPy's, is returned unchanged, because each setting has its own
    range of numbers.
    """
    if not isinstance(duration, str | timedelta):
        if not hasattr(duration, "__float__"):
            raise invalid_setting(setting, duration, 'seconds, or a string such as "30s"')
        return duration

    # That module is slow to import, and most programs give only numbers.
    from holon_actors.typed_values.units import parse_duration  # noqa: PLC0415

    return parse_duration(duration, setting)
