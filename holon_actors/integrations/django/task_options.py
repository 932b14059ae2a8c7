"""Reads `HOLON["TASKS"]`: the options of `flow` for tasks, by their path or a pattern."""

from __future__ import annotations

from collections.abc import Mapping
from fnmatch import fnmatchcase
from typing import Any

from django.conf import settings
from django.utils.module_loading import import_string

from holon_actors.errors import ConfigError
from holon_actors.flows import flow
from holon_actors.integrations.django.store_settings import InvalidSettings

__all__ = ["options_by_pattern", "options_of"]

_LIMITS = ("max_concurrency", "global_concurrency", "global_rate")
_OPTIONS = ("retries", "retry_on", "timeout", "isolation", "idempotent", "requires", *_LIMITS)


def options_by_pattern() -> dict[str, dict[str, Any]]:
    """Return the setting. Raises `ConfigError` with the path of what is invalid."""
    given = _mapping('HOLON["TASKS"]', getattr(settings, "HOLON", {}).get("TASKS", {}))
    return {key: _checked(f'HOLON["TASKS"]["{key}"]', each) for key, each in given.items()}


def options_of(path: str) -> dict[str, Any]:
    """Return the options of a task. Its path overrides patterns, and longer ones shorter ones."""
    given, options = options_by_pattern(), dict[str, Any]()
    for pattern in sorted(given, key=lambda each: (each == path, len(each))):
        if fnmatchcase(path, pattern):
            options |= given[pattern]
    if options.get("retry_on") and options.get("retries") is None:
        raise InvalidSettings(f'HOLON["TASKS"] gives {path} "retry_on", but no "retries"')
    return {name: value for name, value in options.items() if value is not None}


def _mapping(where: str, value: object) -> dict[str, Any]:
    if not (isinstance(value, Mapping) and all(isinstance(key, str) for key in value)):
        raise InvalidSettings(f"{where} is {value!r}: expected a dict whose keys are strings")
    return dict(value)


def _checked(where: str, given: object) -> dict[str, Any]:
    options = _mapping(where, given)
    for name, value in options.items():
        if name not in _OPTIONS:
            raise InvalidSettings(f'{where}["{name}"]: expected one of {", ".join(_OPTIONS)}')
        try:
            options[name] = _imported(value) if name == "retry_on" else value
            flow(lambda: None, **{"retries": 0, name: options[name]})
        except (ConfigError, ImportError) as error:
            raise InvalidSettings(f'{where}["{name}"]: {error}') from None
    return options


def _imported(value: object) -> object:
    """Settings cannot import most modules of a project, so they may have dotted paths."""
    if isinstance(value, list | tuple):
        return tuple(map(_imported, value))
    return import_string(value) if isinstance(value, str) else value
