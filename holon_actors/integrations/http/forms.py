"""Reads queries, forms, and forms with files (RFC 7578), as browsers and `curl -F` send them.

All their fields are text, and a name may be repeated. The JSON Schema of the flow's parameter
decides what a field means: `1` may be a number or a string, one value may be a list, and a blank
field may be "", None or no value.

A form with files consists of *parts*, each with its own headers and one field. A variable `kind` is
mostly one of the alternative schemas of a union.
"""

from __future__ import annotations

import re
from base64 import b64decode
from binascii import a2b_qp
from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import ExitStack
from typing import Any
from urllib.parse import parse_qsl, unquote

from python_multipart import MultipartParser

from holon_actors.integrations.content import ContentError
from holon_actors.integrations.http.content import NOT_TEXT, text_value
from holon_actors.typed_values.files import BINARY, UploadFile

_FIELDS_MAX = 1_000
_HEAD_MAX = 16_384  # bytes in the headers of one part
# This error handler keeps bytes that are not UTF-8 until the type of their parameter is known.
_KEEP_BYTES = "surrogateescape"
_BOUNDARY = re.compile(r';\s*boundary=(?:"([^"]{1,70})"|([^\s;"]{1,70}))', re.IGNORECASE)
_CHARSET = re.compile(r';\s*charset="?(?P<name>iso-8859-15?|windows-125[0-8])\b', re.IGNORECASE)
# A `name=` or `filename=` of a `Content-Disposition`. The groups are the parameter's name, its
# value if that is quoted, and its value if not.
_PARAMETER = re.compile(
    r';\s*(name|filename\*?)\s*=\s*(?:"((?:\\"(?!\s*(?:;|$))|[^"])*)"|([^\s;"]+))', re.IGNORECASE
)
_FORM_START = re.compile(rb'[^\s={\["]{1,500}=')

Schemas = Mapping[str, Mapping[str, Any]]


class FormFields(dict[str, Any]):
    """The fields of a form, by name."""

    __slots__ = ()


def looks_like_form(body: bytes) -> bool:
    """Return whether a body starts with `name=`. `curl -d` declares JSON as a form, too."""
    return _FORM_START.match(body) is not None


def read_query(query: str, schemas: Schemas) -> FormFields:
    """Return the fields in a query, or in a form that is written like one."""
    try:
        pairs = parse_qsl(
            query, keep_blank_values=True, errors=_KEEP_BYTES, max_num_fields=_FIELDS_MAX
        )
    except ValueError as error:
        raise ContentError(f"the query is malformed: {error}") from None
    return _by_name(pairs, schemas, {})


def read_path(fields: Mapping[str, str], schemas: Schemas) -> dict[str, Any]:
    """Return the values of the fields in a path. One without a declared type stays a string."""
    values: dict[str, Any] = {}
    for name, text in fields.items():
        schema = schemas.get(name)
        if schema:
            values[name] = text_value(text, resolved(schema, schema.get("$defs", {})))
        else:
            values[name] = text
    return values


class MultipartForm:
    """Takes a `multipart/form-data` body piece by piece. The parts with a name in `uploads` become
    `UploadFile`s, which `files` closes. Other files are bytes. All methods raise `ContentError`.
    """

    def __init__(self, content_type: str, uploads: Collection[str], files: ExitStack) -> None:
        match = _BOUNDARY.search(content_type)
        if match is None:
            raise ContentError("the form is malformed: its Content-Type has no boundary")
        self._uploads = uploads
        self._files = files
        self._pairs: list[tuple[str, Any]] = []  # the name and the value of each finished part
        self._head = bytearray()  # the headers of the current part, so far
        self._name = ""  # the field name of the current part
        self._filename: str | None = None
        self._content: UploadFile | bytearray = bytearray()
        self._encoding = ""  # the current part's Content-Transfer-Encoding, if any
        self._encoded = b""  # the end of the last piece, which cannot be decoded yet
        self._charsets: dict[str, str] = {}  # the declared character sets, by field name
        # True after the closing boundary
        self._is_complete = False
        quoted, unquoted = match.groups()
        boundary = (quoted or unquoted).encode("latin-1", "replace")
        # The first boundary, or None once it was found. Any text before it is skipped.
        self._start: bytes | None = b"--" + boundary
        # The end of the skipped text, in which the first boundary may already have begun.
        self._preamble = b""
        callbacks: Any = {
            "on_header_field": self._on_head,
            "on_header_value": self._on_value,
            "on_header_end": self._on_header_end,
            "on_headers_finished": self._on_content_start,
            "on_part_data": self._on_content,
            "on_part_end": self._on_content_end,
            "on_end": self._on_end,
        }
        # True once the value of the current header has started
        self._is_in_value = False
        self._parser = MultipartParser(boundary, callbacks)

    def take(self, chunk: bytes) -> None:
        """Parse the next piece of the body."""
        if self._start is not None:
            chunk = self._preamble + chunk
            position = chunk.find(self._start)
            if position < 0:
                self._preamble = chunk[-len(self._start) :]
                return
            chunk = chunk[position:]
            self._start = None
        try:
            if not self._is_complete:
                self._parser.write(chunk)
        except ContentError:
            raise
        except ValueError as error:
            if not self._is_complete:  # An error in the text after the form does not matter.
                raise ContentError(f"the form is malformed: {error}") from None

    def fields(self, schemas: Schemas) -> FormFields:
        """Return the fields, once the whole body has been taken."""
        if not self._is_complete:
            raise ContentError("the form is incomplete")
        return _by_name(self._pairs, schemas, self._charsets)

    def _on_head(self, data: bytes, start: int, end: int) -> None:
        self._head += data[start:end]
        if len(self._head) > _HEAD_MAX:
            raise ContentError(f"field {len(self._pairs)} of the form has too many headers")

    def _on_value(self, data: bytes, start: int, end: int) -> None:
        if not self._is_in_value:
            self._head += b":"
            self._is_in_value = True
        self._on_head(data, start, end)

    def _on_header_end(self) -> None:
        self._head += b"\r\n"
        self._is_in_value = False

    def _on_content_start(self) -> None:
        """Parse the headers of a part, and prepare to collect its content."""
        if len(self._pairs) >= _FIELDS_MAX:
            raise ContentError("the form has too many fields")
        lines = (line.partition(":") for line in self._head.decode(errors="replace").split("\r\n"))
        headers = {name.strip().lower(): value.strip() for name, _, value in lines}
        self._head.clear()
        disposition = headers.get("content-disposition", "")
        name = _parameters_in(disposition).get("name")
        if name is None:
            raise ContentError(f"field {len(self._pairs)} of the form has no name")
        self._name = name
        self._filename = filename_in(disposition)
        self._content = bytearray()
        self._encoding = headers.get("content-transfer-encoding", "").lower()
        charset = _CHARSET.search(headers.get("content-type", ""))
        if charset:
            self._charsets[name] = charset["name"]
        if name in self._uploads:
            kind = headers.get("content-type") or BINARY
            self._content = UploadFile(filename=self._filename or "", content_type=kind)
            self._files.callback(self._content.close)

    def _on_content(self, data: bytes, start: int, end: int) -> None:
        """Add a piece to the current part, after undoing its transfer encoding."""
        piece = data[start:end]
        if self._encoding == "base64":
            piece = self._encoded + b"".join(piece.split())
            # Base64 is decoded in groups of four characters.
            decodable = len(piece) // 4 * 4
            self._encoded = piece[decodable:]
            piece = b64decode(piece[:decodable], validate=True)
        elif self._encoding == "quoted-printable":
            piece = self._encoded + piece
            # An "=" among the last two bytes starts an escape that continues in the next piece.
            escape_start = piece.find(b"=", -2)
            decodable = len(piece) if escape_start < 0 else escape_start
            self._encoded = piece[decodable:]
            piece = a2b_qp(piece[:decodable])
        if isinstance(self._content, UploadFile):
            self._content._append(piece)
        else:
            self._content += piece

    def _on_content_end(self) -> None:
        """Finish the current part, and add its value to `_pairs`."""
        rest, self._encoded = self._encoded, b""
        is_soft_line_break = self._encoding != "base64" and rest in (b"=", b"=\n")
        if rest and not is_soft_line_break:
            raise ContentError(f"the field {self._name!r} is not valid {self._encoding}")
        content = self._content
        value: UploadFile | bytes | str | None
        if isinstance(content, UploadFile):
            content.file.seek(0)
            value = content
            is_empty = not content.size
        elif self._filename is None:
            value = content.decode("utf-8", _KEEP_BYTES)
            is_empty = False
        else:
            value = bytes(content)
            is_empty = not content
        # A browser sends a file without a name and without content if none was chosen.
        if is_empty and not self._filename:
            value = None
        self._pairs.append((self._name, value))

    def _on_end(self) -> None:
        self._is_complete = True


def _parameters_in(disposition: str) -> dict[str, str]:
    parameters = {}
    for match in _PARAMETER.finditer(disposition):
        name, quoted, unquoted = match.groups()
        text = unquoted if quoted is None else quoted.replace('\\"', '"')
        # Browsers percent-encode these three characters, and no others.
        parameters[name.lower()] = text.replace("%22", '"').replace("%0D", "").replace("%0A", "")
    return parameters


def filename_in(disposition: str) -> str | None:
    """Return the name of the file in a `Content-Disposition` header, or None."""
    parameters = _parameters_in(disposition)
    if "filename*" in parameters:
        # The value is CHARSET'LANGUAGE'NAME.
        charset, _, rest = parameters["filename*"].partition("'")
        _, _, name = rest.partition("'")
        encoding = "latin-1" if charset.lower() == "iso-8859-1" else "utf-8"
        return unquote(name, encoding, "replace")
    return parameters.get("filename")


def _by_name(
    pairs: Collection[tuple[str, Any]], schemas: Schemas, charsets: Mapping[str, str]
) -> FormFields:
    """Convert the fields of a query or a form, and return the values by name.

    A name has a list if it is repeated, or if its parameter is a list. A blank field is left out,
    unless its parameter takes any string or None.
    """
    lists: dict[str, list[Any]] = {}  # the values of each name, in their order
    arrays: dict[str, Mapping[str, Any] | None] = {}  # by name: its list schema, or None
    counts = Counter(name for name, _ in pairs)
    for sent_name, sent in pairs:
        name = sent_name if sent_name.isascii() else _bytes_of(sent_name).decode(errors="replace")
        parameter_schema = schemas.get(name) or {}
        if name not in arrays:
            arrays[name] = _schema_of_list(parameter_schema)
        item_schema = _schema_at(arrays[name], len(lists.get(name, ())), sent)
        definitions = parameter_schema.get("$defs", {})
        schema = resolved(parameter_schema if item_schema is None else item_schema, definitions)
        is_blank = isinstance(sent, str) and not sent and not _takes_blank(schema)
        if sent is not None and not is_blank:
            value = _value_of(sent, schema, charsets.get(name)) if isinstance(sent, str) else sent
            lists.setdefault(name, []).append(value)
        elif item_schema is not None and counts[sent_name] > 1 and _is_nullable(schema):
            # A blank item becomes None, so that later items keep their places.
            lists.setdefault(name, []).append(None)
        elif _is_nullable(parameter_schema):
            lists.setdefault(name, [])
    return FormFields((name, _one_or_all(values, arrays[name])) for name, values in lists.items())


def is_file(schema: Mapping[str, Any]) -> bool:
    """Return whether a schema is that of an `UploadFile`, also in a list or a union."""
    inner = [*schema.get("anyOf", ()), schema.get("items")]
    is_upload = schema.get("contentMediaType") == BINARY and schema.get("format") == "binary"
    return is_upload or any(is_file(part) for part in inner if isinstance(part, dict))


def _is_nullable(schema: Mapping[str, Any]) -> bool:
    return any(kind.get("type") == "null" for kind in schema.get("anyOf", ()))


def _one_or_all(values: list[Any], array: Mapping[str, Any] | None) -> Any:
    """Return the value of a parameter, given the values of all fields with its name.

    `array` is the parameter's schema if it takes a list. A single value is then put in a list,
    unless it is one already.
    """
    if len(values) != 1:
        return values or None
    (value,) = values
    is_complete = array is None or isinstance(value, list)
    return value if is_complete else values


def _takes_blank(schema: Mapping[str, Any]) -> bool:
    """Return whether "" is a valid value for a schema."""

    def takes(kind: Mapping[str, Any]) -> bool:
        is_text = kind.get("type") == "string" and kind.get("format", "binary") == "binary"
        return is_text and "" in kind.get("enum", [""]) and "contentMediaType" not in kind

    kinds = schema.get("anyOf") or [schema]
    is_number = any(kind.get("type") == "number" for kind in kinds)
    if not schema:
        return True
    # The schema of a decimal also allows a string, but not a blank one.
    return not is_number and any(map(takes, kinds))


def _value_of(sent: str, schema: Mapping[str, Any], charset: str | None) -> Any:
    """Return the value of a field that is no file.

    If the field is not UTF-8, a parameter of type bytes gets it as it is, and any other gets it
    decoded with `charset`. Valid UTF-8 wins over `charset`, because clients also declare one for
    what they send as UTF-8.
    """
    if sent.isascii():
        return text_value(sent, schema)
    text = _bytes_of(sent).decode(errors="replace")
    if text != sent and charset is not None:
        text = _bytes_of(sent).decode(charset, "replace")
    kinds = (schema, *schema.get("anyOf", ()))
    takes_bytes = any(kind.get("format") == "binary" for kind in kinds)
    return _bytes_of(sent) if takes_bytes and text != sent else text_value(text, schema)


def _bytes_of(text: str) -> bytes:
    return text.encode("utf-8", _KEEP_BYTES)


def _schema_of_list(schema: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return the schema of a list or a tuple, also in a union, or None for other types."""
    schema = resolved(schema, schema.get("$defs", {}))
    kinds = (schema, *schema.get("anyOf", ()))
    return next((kind for kind in kinds if kind.get("type") == "array"), None)


def narrowed(schemas: Schemas) -> dict[str, dict[str, Any]]:
    """Return the narrower schemas that apply if a client lists a field in `SINGLE_FIELDS`.

    The keys are the entries of that header. `NAME` takes the lists out of a union, and `NAME=json`
    leaves only its numbers and booleans.
    """
    by_entry = {}
    for name, schema in schemas.items():
        kinds = resolved(schema, schema.get("$defs", {})).get("anyOf", ())
        rest = [kind for kind in kinds if kind.get("type") != "array"]
        has_lists = len(rest) < len(kinds)
        if has_lists and any(kind.get("type") != "null" for kind in rest):
            by_entry[name] = {name: {**schema, "anyOf": rest}}
        numbers = [kind for kind in rest if kind.get("type") in ("integer", "number", "boolean")]
        if numbers and any(kind.get("type") == "string" for kind in rest):
            by_entry[name + NOT_TEXT] = {name: {**schema, "anyOf": numbers}}
    return by_entry


def _schema_at(array: Mapping[str, Any] | None, index: int, sent: Any) -> Mapping[str, Any] | None:
    """Return the schema of the item at `index` of a list or tuple, or None if it has none.

    A first field that starts with "[" is a whole tuple in JSON, and not its first item.
    """
    if array is None:
        return None
    is_whole = not index and isinstance(sent, str) and sent.lstrip().startswith("[")
    fixed = () if is_whole else array.get("prefixItems", ())
    schema = fixed[index] if index < len(fixed) else array.get("items")
    return schema if schema and isinstance(schema, dict) else None


def resolved(schema: Mapping[str, Any], definitions: Schemas) -> Mapping[str, Any]:
    """Return a schema with the enums and other named types that it refers to in their places."""
    if not definitions:
        return schema
    if "anyOf" in schema:
        return {"anyOf": [resolved(choice, definitions) for choice in schema["anyOf"]]}
    _, _, name = schema.get("$ref", "").rpartition("/")
    definition = definitions.get(name, {})
    return definition if "type" in definition else schema
