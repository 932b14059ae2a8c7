"""Keeps users' values out of the errors that a *visitor*, who has no control rights, reads.

Holon and pydantic make some errors from a value, whose text may then have any part of it: a field,
the key of a dict, the tag of a union. So a visitor gets the class of such an error, and no text.

Errors arrive from stores and other processes as "Class: text", alone or within a longer string.
Nothing marks the end of that text, so the rest of the string is dropped.
"""

from typing import Any

from holon_actors.util.error_texts import parse_frames

VALUE_ERRORS = (
    "ClassChanged",
    "CodecError",
    "FlowInputError",
    "FlowOutputError",
    "StateUnreadable",
    "UnknownClass",
    "UnknownEnumMember",
    "ValidationError",
    "ValueTooLarge",
)
HIDDEN = "(shown only with control rights)"

_CODEC_PAUSE = "codec"  # A paused job has this reason in place of the class of its error.
_LABELS = (*(f"{name}: " for name in VALUE_ERRORS), f"is paused ({_CODEC_PAUSE}): ")
_TRACEBACK = "Traceback (most recent call last):"


def hide_values(data: Any) -> Any:
    """Return JSON data as a visitor may see it."""
    if isinstance(data, str):
        return _hide_in_text(data) if ": " in data else data
    if isinstance(data, list | tuple):
        return [hide_values(value) for value in data]
    if not isinstance(data, dict):
        return data
    shown = {key: hide_values(value) for key, value in data.items()}
    if data.get("reason") == _CODEC_PAUSE and "error" in data:
        shown["error"] = HIDDEN
    return shown


def _hide_in_text(text: str) -> str:
    labels = [label for label in _LABELS if label in text]
    if not labels:
        return text
    if _TRACEBACK not in text:
        first = min(labels, key=text.find)
        return text.partition(first)[0] + first + HIDDEN
    # The other errors of a chain may quote the value too, so only the frames stay.
    headline = _hide_in_text(text.partition(_TRACEBACK)[0]).rstrip()
    frames = [
        f'  File "{frame.file}", line {frame.line}, in {frame.function}\n    {frame.code}'.rstrip()
        for frame in parse_frames(text)
    ]
    last = max(labels, key=text.rfind)
    return "\n".join([headline, _TRACEBACK, *frames, last + HIDDEN]).lstrip()
