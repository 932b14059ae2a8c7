"""The options of a submit, after they have been checked."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Literal

from holon_actors.durable.rows import Head
from holon_actors.flows.durations import Duration, seconds_of
from holon_actors.runtime.options import PriorityLevel, level_of
from holon_actors.typed_values.setting_checks import check_one_of, require

__all__ = [
    "ID_MAX",
    "IfQueued",
    "SubmitOptions",
    "Tags",
    "check_flow_name",
    "check_id",
    "check_tag",
    "check_tags",
    "is_origin_tag",
    "timestamp_of",
    "with_origin_tags",
]

IfQueued = Literal["append", "skip", "replace"]
Tags = str | Iterable[str]

ID_MAX = 512
_IF_QUEUED = ("append", "skip", "replace")
_TAGS_MAX = 16
_TAG_MAX = 128  # characters
_SECONDS_MAX = 1e300  # so that the sum of a job's times is finite
_FLOW_NAME_MAX = 1_024
_ORIGIN = "holon.from:"  # before a tag of the job that has called `flows.submit`
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class SubmitOptions:
    """How a job is stored. It has a `delay_s` or a `start_at`, but not both."""

    timeout_s: float | None = None
    priority: int = 0
    delay_s: float = 0.0
    start_at: float | None = None
    key: str | None = None
    tags: list[str] | None = None
    if_queued: IfQueued = "append"

    @classmethod
    def checked(
        cls,
        where: str,
        *,
        id: str | None = None,  # noqa: A002  # the name of the option
        timeout: Duration | None = None,
        priority: PriorityLevel = 0,
        delay: Duration | datetime = 0,
        key: str | None = None,
        tags: Tags | None = None,
        if_queued: IfQueued = "append",
    ) -> SubmitOptions:
        """Return the options of the function `where`. Raises `ConfigError`."""
        if id is not None:
            check_id(f"{where}(id)", id)
        if key is not None:
            check_id(f"{where}(key)", key)
        check_one_of(f"{where}(if_queued)", if_queued, _IF_QUEUED)
        is_possible = if_queued == "append" or (key is not None and id is None)
        require(f"{where}(if_queued)", if_queued, is_possible, "a key= and no id= with it")
        if isinstance(delay, datetime):
            delay_s, start_at = 0.0, timestamp_of(f"{where}(delay)", delay)
        else:
            delay_s, start_at = seconds_of(f"{where}(delay)", delay, zero=True), None
        timeout_s = None if timeout is None else seconds_of(f"{where}(timeout)", timeout)
        return cls(
            timeout_s=timeout_s and min(timeout_s, _SECONDS_MAX),
            priority=level_of(priority),
            delay_s=min(delay_s, _SECONDS_MAX),
            start_at=start_at,
            key=None if key is None else str.__str__(key),  # such as a member of a `StrEnum`
            tags=check_tags(f"{where}(tags)", tags),
            if_queued=if_queued,
        )

    def apply_to(self, head: Head) -> None:
        """Give a new job the options that do not depend on the time."""
        head.priority = self.priority
        head.key = self.key
        head.tags = self.tags

    def delay_from(self, now: float) -> float:
        """Return the seconds from the store's time `now` until the job is due."""
        return self.delay_s if self.start_at is None else max(self.start_at - now, 0.0)


def check_id(setting: str, text: object) -> None:
    """Raise `ConfigError` unless this is a string of 1 to 512 characters."""
    _check_text(setting, text, ID_MAX)


def check_flow_name(setting: str, name: str) -> None:
    """Raise `ConfigError` unless a name is short enough to be stored. Stored ones may be longer."""
    require(setting, name, len(name) <= _FLOW_NAME_MAX, f"at most {_FLOW_NAME_MAX:,} characters")


def check_tag(setting: str, text: object) -> None:
    """Raise `ConfigError` unless this is a string of 1 to 128 characters, or its origin tag."""
    is_origin = isinstance(text, str) and is_origin_tag(text)
    _check_text(setting, text, _TAG_MAX + len(_ORIGIN) * is_origin)


def is_origin_tag(tag: str) -> bool:
    """Return whether a tag is one that `with_origin_tags` adds."""
    return tag.startswith(_ORIGIN)


def with_origin_tags(own: list[str] | None, submitter: Head) -> list[str] | None:
    """Return the tags for a job of `flows.submit`. A filter by its submitter's tags must not select
    it, so it gets them with a prefix. In a chain of such jobs, the earliest ones are kept.
    """
    given = submitter.tags or []
    origins = [*filter(is_origin_tag, given)]
    origins += [_ORIGIN + tag for tag in given if not is_origin_tag(tag)]
    kept = [*dict.fromkeys(origins)][: 2 * _TAGS_MAX]
    return [*dict.fromkeys([*(own or ()), *kept])] or None


def _check_text(setting: str, text: object, longest: int) -> None:
    is_valid = isinstance(text, str) and 0 < len(text) <= longest
    shown = f"{text[:40]}..." if isinstance(text, str) and len(text) > longest else text
    require(setting, shown, is_valid, f"a string of 1 to {longest} characters")


def check_tags(setting: str, tags: Any) -> list[str] | None:
    """Return each tag once, or None if there is none. Raises `ConfigError`."""
    if tags is None:
        return None
    given = [tags] if isinstance(tags, str) else tags
    is_list = isinstance(given, Iterable) and not isinstance(given, Mapping | bytes)
    require(setting, tags, is_list, "a list of strings")
    found: dict[str, None] = {}
    for tag in given:
        check_tag(setting, tag)
        found[str.__str__(tag)] = None
        if len(found) > _TAGS_MAX:
            require(setting, [*found], False, f"at most {_TAGS_MAX} tags")
    return (sorted(found) if isinstance(given, set | frozenset) else [*found]) or None


def timestamp_of(setting: str, time: Any) -> float:
    """Return the seconds since 1970. Raises `ConfigError` unless the time has a time zone."""
    is_aware = isinstance(time, datetime) and time.utcoffset() is not None
    require(setting, time, is_aware, "a datetime with a time zone, such as datetime.now(UTC)")
    seconds: float = (time - _EPOCH).total_seconds()
    return seconds
