"""The `priority` option of an execution."""

from __future__ import annotations

from typing import Literal

from holon_actors.typed_values.setting_checks import invalid_setting

__all__ = ["PriorityLevel", "level_of"]

PriorityLevel = Literal["low", "normal", "high"] | int

_LEVELS = {"low": -1, "normal": 0, "high": 1}
# With much larger levels, the ranks of different jobs would round to one float.
_LEVEL_MAX = 1_000_000


def level_of(priority: PriorityLevel) -> int:
    """Return a priority as a number; a higher one starts earlier. Raises `ConfigError`."""
    if isinstance(priority, str) and priority in _LEVELS:
        return _LEVELS[priority]
    if isinstance(priority, int) and not isinstance(priority, bool) and abs(priority) <= _LEVEL_MAX:
        return priority
    expected = f'"low", "normal", "high" or an integer from -{_LEVEL_MAX:,} to {_LEVEL_MAX:,}'
    raise invalid_setting("priority", priority, expected)
