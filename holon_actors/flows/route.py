"""`Route`: the HTTP method, path and options that a flow declares.

Only `integrations.http` serves a route. The class is here so that a flow can declare one without
importing the server, and so that a mistake in it fails where the flow is defined.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field
from functools import cached_property
from typing import NamedTuple

from holon_actors.errors import ConfigError
from holon_actors.flows.durations import Duration
from holon_actors.typed_values.units import parse_duration, parse_size
from holon_actors.util.wire_names import wire_named

METHODS = ("GET", "POST", "PUT", "PATCH", "DELETE")
_SEGMENT = re.compile(r"([^{}]*)(?:\{([^\W\d]\w*)(:path)?\}([^{}]*))?")


class Segment(NamedTuple):
    """What stands between two slashes of a path: text, or a field with text around it."""

    before: str
    field: str = ""
    after: str = ""
    takes_rest: bool = False  # The field takes slashes, and at the end the rest of the path.


@wire_named("holon.Route")
@dataclass(frozen=True)
class Route:
    """An HTTP route with options, for `flow(http=...)` and as a key of `HttpServer(flows=...)`.

    - `pattern`: a method and a path, such as "GET /documents/{id}". A field in braces fills the
      parameter of its name. Only `{name:path}` takes slashes: at the end it takes the rest of the
      path, and elsewhere one segment, in which a slash is `%2F`. No field takes the segment `..`.
    - `status`: the status of a successful response, from 200 to 299.
    - `max_body`: the maximum size of a request body, in bytes or as a string such as "50MB". By
      default the server's.
    - `timeout`: the time limit of a call, in seconds or as a string such as "5min". By default the
      server's.
    - `responses`: descriptions of further statuses for OpenAPI, such as `{303: "Moved"}`.

    Raises `ConfigError` if a value is invalid.
    """

    pattern: str
    _: KW_ONLY
    status: int = 200
    max_body: int | str | None = None
    timeout: Duration | None = None
    responses: Mapping[int, str] | None = field(default=None, hash=False, repr=False)

    def __post_init__(self) -> None:
        if type(self.pattern) is not str or self.method not in METHODS:
            raise self._invalid(f"expected one of {', '.join(METHODS)}, and a path")
        if not self.path.startswith("/") or re.search(r"[\s?#]", self.path):
            raise self._invalid('the path must start with "/", and have no space and no query')
        if len(set(self.fields)) < len(self.fields):
            raise self._invalid("two fields have the same name")
        if type(self.status) is bool or self.status not in range(200, 300):
            raise self._invalid(f"status={self.status!r}: expected a number from 200 to 299")
        if self.max_body is not None:
            parse_size(self.max_body, f"route {self.pattern!r}: max_body")
        if self.timeout is not None:
            timeout_s = parse_duration(self.timeout, f"route {self.pattern!r}: timeout")
            # A `timedelta` becomes seconds, which is the form that other nodes read.
            if not isinstance(self.timeout, str | int):
                object.__setattr__(self, "timeout", timeout_s)
        if self.responses is not None:
            object.__setattr__(self, "responses", self._checked_responses(self.responses))

    def _checked_responses(self, responses: object) -> dict[int, str]:
        if not isinstance(responses, Mapping) or not all(
            isinstance(status, int) and status in range(200, 600) and isinstance(text, str)
            for status, text in responses.items()
        ):
            expected = 'descriptions by status from 200 to 599, such as {303: "Moved"}'
            raise self._invalid(f"responses={responses!r}: expected {expected}")
        return {int(status): text for status, text in responses.items()}

    def _invalid(self, reason: str) -> ConfigError:
        return ConfigError(f"route {self.pattern!r}: {reason}")

    @property
    def method(self) -> str:
        """The method. It is POST if the pattern is only a path."""
        if self.pattern.startswith("/"):
            return "POST"
        method, _, _ = self.pattern.partition(" ")
        return method.upper()

    @property
    def path(self) -> str:
        """The path, with its fields."""
        if self.pattern.startswith("/"):
            return self.pattern.strip()
        _, _, path = self.pattern.partition(" ")
        return path.strip()

    @property
    def fields(self) -> tuple[str, ...]:
        """The names of the fields in the path."""
        return tuple(segment.field for segment in self.segments if segment.field)

    @cached_property
    def segments(self) -> tuple[Segment, ...]:
        """The parts of the path between its slashes."""
        segments = []
        for text in self.path.split("/")[1:]:
            match = _SEGMENT.fullmatch(text)
            if match is None:
                raise self._invalid(f"{text!r} must have at most one field, written as {{name}}")
            before, name, rest, after = match.groups("")
            segments.append(Segment(before, name, after, bool(rest)))
        return tuple(segments)
