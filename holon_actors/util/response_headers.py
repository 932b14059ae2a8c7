"""Checks the status and the headers that a flow wants in its HTTP response.

A message never quotes the value of a header, which may be a secret.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any

_TOKEN = re.compile(r"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")
_OF_SERVER = "the server sets it"
_RESERVED = {
    "connection": _OF_SERVER,
    "content-length": _OF_SERVER,
    "content-type": "return a FileResponse with content_type=, or a stream with media_type=",
    "set-cookie": "use Response(cookies=[Cookie(...)])",
    "transfer-encoding": _OF_SERVER,
    "x-trace-id": _OF_SERVER,
}


def is_token(name: object) -> bool:
    """Return whether a name is a token of RFC 9110, as those of headers and cookies must be."""
    return isinstance(name, str) and _TOKEN.fullmatch(name) is not None


def check_text(subject: str, text: object) -> None:
    """Raise `ValueError` unless `text` is a string that can be in a header."""
    if not isinstance(text, str):
        raise ValueError(f"{subject} must be a string, not {type(text).__name__}")
    control = _CONTROL.search(text)
    if control is not None:
        raise ValueError(
            f"{subject} has the control character {control[0]!r} at index {control.start()}"
        )


def checked_status(status: object, lowest: int, highest: int) -> int:
    """Return a status as a plain integer. Raises `ValueError` if it is out of range."""
    if not isinstance(status, int) or not lowest <= status <= highest:
        raise ValueError(f"status={status!r}: expected an integer from {lowest} to {highest}")
    return int(status)


class ResponseHeaders(Mapping[str, str]):
    """A read-only copy of headers, which finds a name in any case. Raises `ValueError` for a header
    that is malformed, or that a flow may not set.
    """

    __slots__ = ("_lines",)

    def __init__(self, headers: object = None) -> None:
        self._lines: dict[str, tuple[str, str]] = {}  # by the name in lower case
        if headers is None:
            return
        if not isinstance(headers, Mapping):
            kind = type(headers).__name__
            raise ValueError(f"headers must be a mapping, not {kind}")
        for name, value in headers.items():
            _check_name(name)
            check_text(f"the value of the header {name}", value)
            if name.lower() in self._lines:
                raise ValueError(f"the header {name} is given twice: join its values with commas")
            self._lines[name.lower()] = str.__str__(name), value.strip(" ")

    def __getitem__(self, name: str) -> str:
        _, value = self._lines[name.lower()]
        return value

    def __iter__(self) -> Iterator[str]:
        return (name for name, _ in self._lines.values())

    def __len__(self) -> int:
        return len(self._lines)

    def __reduce__(self) -> tuple[Any, ...]:
        return ResponseHeaders, (dict(self),)

    def __repr__(self) -> str:
        return f"<Headers {', '.join(self)}>"  # the values may be secrets


def _check_name(name: Any) -> None:
    if not is_token(name):
        raise ValueError(f"{name!r:.60} is not a valid name of a header")
    if name.lower().startswith("access-control-"):
        raise ValueError(f"a flow cannot set the header {name}: use the server's cors settings")
    if name.lower() in _RESERVED:
        raise ValueError(f"a flow cannot set the header {name}: {_RESERVED[name.lower()]}")
