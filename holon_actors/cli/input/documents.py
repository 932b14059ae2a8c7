"""Reads documents from files and from stdin.

The size is limited: a file or stream beyond the limit is rejected before it is parsed.

A `Document` is the parsed value of a text. It may have a second *reading*, which is used if the
flow rejects the first.
"""

import sys
from collections.abc import Callable
from pathlib import Path

from holon_actors.cli.errors import InputMissing, InputRejected
from holon_actors.cli.formats import Document, Format, format_of, parse_text, text_of, too_large

# It takes the text of a CSV file and the name for errors, and replaces the default parser.
TableReader = Callable[[str, str], Document]

_FORMAT_HINT = "; if the format is not JSON, specify it with --input-format"


def is_file(source: str) -> bool:
    """Return whether there is a file of this name, or something else to read from."""
    try:
        path = Path(source)
        return path.exists() and not path.is_dir()
    except OSError, ValueError:  # too long, or not a valid path
        return False


def looks_like_file(source: str) -> bool:
    """Return whether a string is most likely meant as the name of a file: it has a slash or the
    ending of a data file. URLs and JSON are none.
    """
    if "://" in source or source.lstrip()[:1] in ("{", "[", '"'):
        return False
    return (
        "/" in source
        or source in (".", "..")
        or format_of(source) is not None
        or source.lower().endswith((".txt", ".gz"))
    )


def read_file(
    path: str,
    description: str,
    limit: int,
    *,
    form: Format | None = None,
    exact: bool = False,
    read_table: TableReader | None = None,
) -> Document:
    """Return the value of a file. `description`, such as "input file", names it in errors.

    Without `form`, the ending of the name determines the format. With `exact`, the value has to be
    fitted to a flow by `InputTypes.fit`.

    Raises InputMissing if the file cannot be read, InputRejected if it is too large or does not
    have the format.
    """
    content = read_bytes(path, description, limit)
    where = f"{description} {path!r}"
    return read_document(
        content, where, limit, name=path, form=form, exact=exact, read_table=read_table
    )


def read_stdin(
    description: str,
    limit: int,
    *,
    form: Format | None = None,
    exact: bool = False,
    read_table: TableReader | None = None,
) -> Document:
    """Return the value on stdin, which is JSON without `form`. Arguments and errors are those of
    `read_file`.
    """
    content = read_bytes("-", description, limit)
    return read_document(
        content, f"{description} on stdin", limit, form=form, exact=exact, read_table=read_table
    )


def read_document(
    content: bytes,
    where: str,
    limit: int,
    *,
    name: str = "",
    form: Format | None = None,
    exact: bool = False,
    read_table: TableReader | None = None,
) -> Document:
    """Return the value of `content`. The ending of `name` counts if there is no `form`.

    Content that is JSON as a whole is read as JSON, whatever the ending of the name. Raises
    InputRejected.
    """
    text = text_of(content, where, limit)
    expected_format = form or format_of(name)

    def parse_as_expected() -> Document:
        if expected_format == "csv" and read_table is not None:
            return read_table(text, where)
        return parse_text(text, where, expected_format or "json", exact=exact)

    if form is not None or expected_format == "json":
        return parse_as_expected()
    try:
        document = parse_text(text, where, "json", exact=exact)
    except InputRejected as error:
        if expected_format is not None:
            return parse_as_expected()
        raise InputRejected(where, f"{error.reason}{_FORMAT_HINT}") from error
    return _with_list_reading(document, expected_format)


def _with_list_reading(document: Document, expected_format: Format | None) -> Document:
    """Give a JSON Lines file with only one line a second reading: the list of that one value."""
    if expected_format != "jsonl":
        return document
    note = "one line of JSON Lines is read as its value; for a list, pass --input-format jsonl"
    return Document(
        document.value, other=Document([document.value], has_rows=True), other_note=note
    )


def read_bytes(path: str, description: str, limit: int) -> bytes:
    """Return the content of a file of at most `limit` bytes, or of stdin if `path` is `-`.

    Raises InputMissing if it cannot be read, InputRejected if it is larger.
    """
    if path == "-":
        if sys.stdin is None:
            raise InputMissing(description, "-", "stdin is closed")
        return _within(sys.stdin.buffer.read(limit + 1), limit, f"{description} on stdin")
    try:
        with Path(path).open("rb") as file:
            content = file.read(limit + 1)
    except (OSError, ValueError) as error:
        raise InputMissing(description, path, _reason(error)) from error
    return _within(content, limit, f"{description} {path!r}")


def _within(content: bytes, limit: int, where: str) -> bytes:
    if len(content) > limit:
        raise too_large(where, limit)
    return content


def _reason(error: Exception) -> str:
    if isinstance(error, FileNotFoundError):
        return "no such file"
    if isinstance(error, OSError) and error.strerror:
        return error.strerror.lower()
    return str(error)
