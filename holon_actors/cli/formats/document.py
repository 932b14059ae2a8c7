"""Finds the format of a document, and parses it.

The format follows from the ending of the file's name, and is JSON without a known ending. A `.gz`
at the end is left aside, as compression is recognized by the content.

With `exact`, numbers keep all their digits, and strings that stand for bytes are marked.
`InputTypes.fit` later *fits* such a value: it converts it to the types of a flow.
"""

from dataclasses import dataclass
from typing import Any, Literal, get_args

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats.encoding import decode_text, decompress
from holon_actors.cli.formats.json_text import parse_json, parse_json_lines

Format = Literal["json", "jsonl", "csv", "yaml", "toml"]
FORMATS: tuple[Format, ...] = get_args(Format)

_ENDINGS: dict[str, Format] = {
    "json": "json",
    "jsonl": "jsonl",
    "ndjson": "jsonl",
    "csv": "csv",
    "tsv": "csv",
    "yaml": "yaml",
    "yml": "yaml",
    "toml": "toml",
}


@dataclass(frozen=True)
class Document:
    """A parsed document.

    Some texts have two *readings*: `5` is a number or a string. `value` is the first reading, and
    `other` the one for flows that reject the first. `other_note` is shown if a flow accepts both.
    """

    value: Any
    notes: tuple[str, ...] = ()  # explain how unclear parts were read
    has_rows: bool = False  # `value` is the list of the rows of a CSV or JSON Lines file
    cells: bool = False  # the rows are from CSV, whose cells are all text
    other: Document | None = None
    other_note: str = ""


def format_of(name: str) -> Format | None:
    """Return the format that the ending of a file's name stands for, or None."""
    stem = name.lower().removesuffix(".gz")
    return _ENDINGS.get(stem.rpartition(".")[2]) if "." in stem else None


def text_of(content: bytes, where: str, limit: int) -> str:
    """Return the text of a document of at most `limit` bytes, which may be compressed.

    Raises InputRejected that names `where`.
    """
    return decode_text(decompress(content, limit, where), where)


def parse_text(text: str, where: str, form: Format, *, exact: bool = False) -> Document:
    """Return the value of a document's text.

    With `exact`, the value has to be fitted to a flow by `InputTypes.fit`.

    Raises InputRejected that names `where`, line and column; MissingExtra if the format needs a
    package that is not installed.
    """
    try:
        match form:
            case "json":
                return Document(parse_json(text, where, exact=exact))
            case "jsonl":
                values = parse_json_lines(text, where, exact=exact)
                notes = () if values else (f"{where} is empty, and read as an empty list",)
                return Document(values, notes, has_rows=True)
            case "csv":
                from holon_actors.cli.formats.csv_text import parse_csv  # noqa: PLC0415

                return Document(parse_csv(text, where), has_rows=True, cells=True)
            case "yaml":
                from holon_actors.cli.formats.yaml_text import parse_yaml  # noqa: PLC0415

                return Document(*parse_yaml(text, where, exact=exact))
            case "toml":
                from holon_actors.cli.formats.json_text import parse_toml  # noqa: PLC0415

                return _with_only_list(parse_toml(text, where, exact=exact))
    except RecursionError:
        raise InputRejected(where, "nested too deeply") from None


def _with_only_list(table: dict[str, Any]) -> Document:
    """Return the document for a TOML table.

    TOML has no lists at the top level. So if the table's only value is a list, that list is the
    document's other reading.
    """
    only = next(iter(table.values())) if len(table) == 1 else None
    return Document(table, other=Document(only, has_rows=True) if type(only) is list else None)
