"""Converts exceptions to the bytes in a store, and back.

An exception is stored as its `ErrorDetails`, the form in which nodes send errors to each other,
after one byte with the number of the format.
"""

from collections.abc import Iterator
from pathlib import PureWindowsPath
from textwrap import indent

from holon_transports import CodecError
from holon_transports.codec import dumps, loads

from holon_actors.actors.remote.error_details import ErrorDetails, details_of, restored
from holon_actors.util.error_texts import find_raising_frame, parse_frames

# The first byte of every stored value and exception.
FORMAT = 1

# The keys of the details that hold an earlier exception, and what Python's traceback says of each.
_LINKS = {
    "cause": "The above exception was the direct cause of the following exception:",
    "context": "During handling of the above exception, another exception occurred:",
}

# This marks an inner error that was being handled when another was raised without `from`.
HANDLED = "while handling "
# This marks an entry among the inner errors that is no error, but a line that has raised one.
RAISED_AT = "raised at "
_COPIED_CHARS_MAX = 1_000


def check_format(data: bytes) -> None:
    """Raise `CodecError` unless this release can read a stored value or exception."""
    if len(data) < 2 or data[0] == 0:
        raise CodecError("the bytes are not a stored value")
    if data[0] > FORMAT:
        raise CodecError(
            f"the value is stored in format {data[0]}, and this release reads format {FORMAT}:"
            " upgrade to a newer Holon"
        )


def dump_error(error: BaseException) -> bytes:
    """Return the bytes of any exception. Details beyond about 1 MB are left out."""
    return bytes((FORMAT,)) + dumps(details_of(error))


def load_error(data: bytes) -> Exception:
    """Return a stored exception, with its traceback as a note.

    If its class is not loaded, or is not an `Exception`, it gets a class of the same name that is
    derived from the nearest base that is. Raises `CodecError` for bytes of another format.
    """
    return restored(_details_in(data))


def error_text(data: bytes) -> str:
    """Return the class and message of a stored exception, such as "ValueError: no such order"."""
    return _headline(_details_in(data))


def error_traceback(data: bytes) -> str:
    """Return the traceback of a stored exception, with its notes, causes and members."""
    return "".join(_traceback_parts(_details_in(data)))


def inner_errors(data: bytes, *, is_member: bool = False) -> list[str]:
    """Return the distinct innermost errors within a stored exception, as `error_text` does.

    Those are the members of a group at any depth, and the end of a chain of `raise ... from`. The
    exception itself counts only if it `is_member` of a group. The list also has the lines that have
    raised, marked with `RAISED_AT`.
    """
    details = _details_in(data)
    errors = set(_innermost(details))
    if not is_member:
        errors.discard(_headline(details))
    return sorted({*errors, *_raising_lines(details)})


def short_inner_errors(data: bytes) -> list[str] | None:
    """Return `inner_errors`, or None if they are too long for a row that is often read."""
    errors = inner_errors(data)
    return errors if sum(map(len, errors)) <= _COPIED_CHARS_MAX else None


def _innermost(details: ErrorDetails) -> Iterator[str]:
    if "members" in details:
        for member in details["members"]:
            yield from _innermost(member)
    elif "cause" in details:
        yield from _innermost(details["cause"])
    else:
        yield _headline(details)
        if "context" in details:
            for handled in _innermost(details["context"]):
                yield HANDLED + handled.removeprefix(HANDLED)


def _raising_lines(details: ErrorDetails) -> Iterator[str]:
    if "members" in details:
        for member in details["members"]:
            yield from _raising_lines(member)
        return
    frame = find_raising_frame(parse_frames(details.get("frames", "")))
    if frame is not None:
        # The directory may differ between workers. This class of path knows both separators.
        yield f"{RAISED_AT}{PureWindowsPath(frame.file).name}:{frame.line}"
    if "cause" in details:
        yield from _raising_lines(details["cause"])


def _details_in(data: bytes) -> ErrorDetails:
    check_format(data)
    details = loads(data[1:])
    if type(details) is not dict or not {"classes", "text"} <= details.keys():
        raise CodecError("the bytes are not a stored exception")
    return details


def _headline(details: ErrorDetails) -> str:
    own_class, *_bases = details["classes"]
    _module, qualified_name, *_ = own_class
    name: str = qualified_name.rpartition(".")[-1]
    return f"{name}: {details['text']}" if details["text"] else name


def _traceback_parts(details: ErrorDetails) -> Iterator[str]:
    for link, sentence in _LINKS.items():
        if link in details:
            yield from _traceback_parts(details[link])
            yield f"\n{sentence}\n\n"
    if "frames" in details:
        yield f"Traceback (most recent call last):\n{details['frames']}"
    for line in (_headline(details), *details.get("notes", ())):
        yield f"{line}\n"
    for number, member in enumerate(details.get("members", ()), 1):
        yield f"  +---- {number} ----\n"
        yield indent("".join(_traceback_parts(member)), "  | ")
