"""Checks of settings. Each raises a `ConfigError` that names the setting and the valid values:

    retry(max_retries=-1): expected an integer of at least 0

`setting` is a name, such as "timeout", or a name with its owner, such as "retry(max_retries)".
Combinators import this module, so it must stay quick to import: no pydantic, no asyncio.
"""

from collections.abc import Collection
from datetime import timedelta
from sys import float_info
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.util.posix import IS_POSIX, needs_posix

Duration = float | str | timedelta

ID_MAX = 512  # The id of a job or a message, or a key, has at most this many characters.
_SHOWN_MAX = 1_000  # An error shows at most this many characters of a value.


def invalid_setting(setting: str, value: object, expected: str) -> ConfigError:
    """Return the error for a setting whose value is not what `expected` describes."""
    if isinstance(value, int) and abs(value) > float_info.max:
        text = "<a huge integer>"  # `repr` raises for an integer with too many digits.
    else:
        text = repr(value)
    if len(text) > _SHOWN_MAX:
        text = f"{text[:_SHOWN_MAX]}..."
    assignment = f"{setting[:-1]}={text})" if setting.endswith(")") else f"{setting}={text}"
    return ConfigError(f"{assignment}: expected {expected}")


def require(setting: str, value: object, is_valid: bool, expected: str) -> None:
    """Reject the value unless `is_valid`."""
    if not is_valid:
        raise invalid_setting(setting, value, expected)


def check_integer(setting: str, value: object, least: int) -> None:
    """Accept an integer of at least `least`, but no bool."""
    if isinstance(value, bool) or not isinstance(value, int) or value < least:
        raise invalid_setting(setting, value, f"an integer of at least {least}")


def check_number(setting: str, value: object) -> None:
    """Accept any int or float, but no bool."""
    require(setting, value, is_number(value), "a number")


def check_fraction(setting: str, value: float) -> None:
    """Accept a probability or a share."""
    require(setting, value, 0 <= value <= 1, "a number from 0 to 1")


def check_seconds(setting: str, value: object) -> None:
    """Accept a duration from 0 to infinity."""
    if isinstance(value, bool) or not isinstance(value, int | float) or not value >= 0:
        raise invalid_setting(setting, value, "a number of seconds of at least 0")
    if isinstance(value, int):
        check_finite_seconds(setting, value, zero=True)


def check_finite_seconds(setting: str, value: Any, *, zero: bool = False) -> float:
    """Accept a finite duration above 0, or with `zero` also of 0. Return it as a float."""
    is_valid = is_number(value) and 0 <= value <= float_info.max
    if is_valid and not zero:
        is_valid = value > 0
    bound = "of at least 0" if zero else "above 0"
    require(setting, value, is_valid, f"a finite number of seconds {bound}")
    return float(value)


def check_one_of(setting: str, value: object, names: Collection[str]) -> None:
    """Accept one of the strings in `names`."""
    if not isinstance(value, str) or value not in names:
        raise invalid_setting(setting, value, f"one of {', '.join(names)}")


def check_encodable(setting: str, text: str) -> None:
    """Accept a string that can be serialized."""
    is_valid = text.encode(errors="ignore").decode() == text
    require(setting, text, is_valid, "a string without half a surrogate pair")


def is_number(value: object) -> bool:
    """Return whether a value is an integer or a float, and not a boolean."""
    return isinstance(value, int | float) and not isinstance(value, bool)


def require_posix(feature: str) -> None:
    """Raise `ConfigError` on Windows, for a feature that works only on Linux and macOS."""
    if not IS_POSIX:
        raise ConfigError(needs_posix(feature))


def check_id(setting: str, text: object) -> None:
    """Raise `ConfigError` unless this is a string of 1 to 512 characters."""
    check_text(setting, text, ID_MAX)


def checked_text(setting: str, text: str) -> str:
    """Return a key or an id as a plain `str`, which a member of a `StrEnum` is not."""
    check_id(setting, text)
    return str.__str__(text)


def check_text(setting: str, text: object, longest: int) -> None:
    """Raise `ConfigError` unless this is a string of 1 to `longest` characters."""
    is_valid = isinstance(text, str) and 0 < len(text) <= longest
    excerpt = f"{text[:40]}..." if isinstance(text, str) and len(text) > longest else text
    require(setting, excerpt, is_valid, f"a string of 1 to {longest} characters")
