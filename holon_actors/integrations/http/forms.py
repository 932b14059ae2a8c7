"""Reads queries, forms, and forms with files (RFC 7578), as browsers and `curl -F` send them.

All their fields are text, and a name may be repeated. The JSON Schema of the flow's parameter
decides what a field means: `1` may be a number or a string, one value may be a list, and a blank
field may be "", None or no value.

A form with files consists of *parts*, each with its own headers and one field. A variable `kind` is
mostly one of the alternative schemas of a union.
"""

import re
from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import ExitStack
from typing import Any
from urllib.parse import parse_qsl, unquote_to_bytes

from python_multipart import MultipartParser
from python_multipart.decoders import Base64Decoder, QuotedPrintableDecoder
from python_multipart.exceptions import FormParserError
from python_multipart.multipart import parse_options_header

from holon_actors.integrations.content import ContentError
from holon_actors.integrations.http.content import NOT_TEXT, text_value
from holon_actors.typed_values.files import BINARY, UploadFile

_FIELDS_MAX = 1_000
# This error handler keeps bytes that are not UTF-8 until the type of their parameter is known.
_KEEP_BYTES = "surrogateescape"
_CHARSET = re.compile(r"iso-8859-15?|windows-125[0-8]", re.IGNORECASE)
# `parse_options_header` ignores this parameter (RFC 8187), but it is the only standard way to send
# a name that is not ASCII with a body that is the file itself.
_ENCODED_FILENAME = re.compile(
    r""";\s*filename\*\s*=\s*(")?([\w-]*)'[^']*'((?(1)[^"]*|[^\s;"]*))""", re.IGNORECASE
)
_DECODERS: dict[bytes, type[Base64Decoder | QuotedPrintableDecoder]] = {
    b"base64": Base64Decoder,
    b"quoted-printable": QuotedPrintableDecoder,
}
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
        self._uploads = uploads
        self._files = files
        self._pairs: list[tuple[str, Any]] = []  # the name and the value of each finished part
        self._charsets: dict[str, str] = {}  # the declared character sets, by field name
        self._header_name = b""
        self._header_value = b""
        self._headers: dict[bytes, bytes] = {}  # those of the current part
        self._part: _Part
        self._preamble: bytes | None = b""  # Its last bytes, until the first boundary has come.
        self._is_complete = False  # True after the closing boundary
        _, options = parse_options_header(_bytes_of(content_type))
        if not options.get(b"boundary"):
            raise ContentError("the form is malformed: its Content-Type has no boundary")
        self._boundary = b"--" + options[b"boundary"]
        callbacks: Any = {
            "on_header_field": self._on_header_name,
            "on_header_value": self._on_header_value,
            "on_header_end": self._on_header_end,
            "on_headers_finished": self._on_content_start,
            "on_part_data": self._on_content,
            "on_part_end": self._on_content_end,
            "on_end": self._on_end,
        }
        try:
            self._parser = MultipartParser(options[b"boundary"], callbacks)
        except FormParserError as error:
            raise ContentError(f"the form is malformed: {error}") from None

    def take(self, chunk: bytes) -> None:
        """Parse the next piece of the body."""
        if self._preamble is not None:
            # The parser would skip the first part unless its boundary follows a CRLF, or nothing.
            preamble, boundary, rest = (self._preamble + chunk).partition(self._boundary)
            self._preamble = None if boundary else preamble[-len(self._boundary) :]
            chunk = boundary + rest
        try:
            self._parser.write(chunk)
        except FormParserError as error:
            raise ContentError(f"the form is malformed: {error}") from None

    def fields(self, schemas: Schemas) -> FormFields:
        """Return the fields, once the whole body has been taken."""
        if not self._is_complete:
            raise ContentError("the form is incomplete")
        return _by_name(self._pairs, schemas, self._charsets)

    def _on_header_name(self, data: bytes, start: int, end: int) -> None:
        self._header_name += data[start:end]

    def _on_header_value(self, data: bytes, start: int, end: int) -> None:
        self._header_value += data[start:end]

    def _on_header_end(self) -> None:
        self._headers[self._header_name.lower()] = self._header_value.strip()
        self._header_name = b""
        self._header_value = b""

    def _on_content_start(self) -> None:
        """Read the headers of a part, and prepare to collect its content."""
        if len(self._pairs) >= _FIELDS_MAX:
            raise ContentError("the form has too many fields")
        headers, self._headers = self._headers, {}
        disposition = headers.get(b"content-disposition", b"")
        name = _name_in(disposition, b"name")
        if name is None:
            raise ContentError(f"field {len(self._pairs)} of the form has no name")
        filename = filename_in(disposition)
        content_type = headers.get(b"content-type", b"").decode("latin-1")
        _, options = parse_options_header(content_type)
        charset = options.get(b"charset", b"").decode("latin-1")
        if _CHARSET.fullmatch(charset):
            self._charsets[name] = charset
        upload = None
        if name in self._uploads:
            upload = UploadFile(filename=filename or "", content_type=content_type or BINARY)
            self._files.callback(upload.close)
        encoding = headers.get(b"content-transfer-encoding", b"").lower()
        self._part = _Part(name, filename, upload, encoding)

    def _on_content(self, data: bytes, start: int, end: int) -> None:
        self._part.take(data[start:end])

    def _on_content_end(self) -> None:
        self._pairs.append((self._part.name, self._part.finish()))

    def _on_end(self) -> None:
        self._is_complete = True


class _Part:
    """Collects the content of one part of a form, in `upload` if it has one."""

    def __init__(
        self, name: str, filename: str | None, upload: UploadFile | None, encoding: bytes
    ) -> None:
        self.name = name
        self._filename = filename
        self._upload = upload
        self._content = bytearray()
        self._decoder = _DECODERS[encoding](self) if encoding in _DECODERS else None

    def take(self, piece: bytes) -> None:
        """Add a piece in the part's transfer encoding."""
        if isinstance(self._decoder, Base64Decoder):
            # The decoder would count line breaks into its groups of four characters.
            piece = b"".join(piece.split())
        (self._decoder or self).write(piece)

    def write(self, piece: bytes) -> None:
        """Add a decoded piece."""
        if self._upload is None:
            self._content += piece
        else:
            self._upload._append(piece)

    def finish(self) -> UploadFile | bytes | str | None:
        """Return the value of the part, or None if it stands for no file."""
        if self._decoder is not None:
            self._decoder.finalize()
        # A browser sends a file without a name and without content if none was chosen.
        if self._upload is not None:
            self._upload.file.seek(0)
            return self._upload if self._upload.size or self._filename else None
        if self._filename is None:
            return self._content.decode("utf-8", _KEEP_BYTES)
        return bytes(self._content) if self._content or self._filename else None


def _name_in(disposition: bytes, parameter: bytes) -> str | None:
    """Return a parameter of a `Content-Disposition`, or None. Raises `ContentError`."""
    _, options = parse_options_header(disposition)
    if parameter not in options:
        return None
    name = _decoded(options[parameter], f"a {parameter.decode()} in the request")
    # Browsers percent-encode these three characters, and no others.
    return name.replace("%22", '"').replace("%0D", "").replace("%0A", "")


def filename_in(disposition: bytes) -> str | None:
    """Return the name of the file in a `Content-Disposition`, or None. Raises `ContentError`."""
    encoded = _ENCODED_FILENAME.search(disposition.decode("latin-1"))
    if encoded is None:
        return _name_in(disposition, b"filename")
    _quote, declared, name = encoded.groups()
    charset = declared if _CHARSET.fullmatch(declared) else "UTF-8"
    return _decoded(unquote_to_bytes(name), "a filename in the request", charset)


def _decoded(data: bytes, what: str, charset: str = "UTF-8") -> str:
    try:
        return data.decode(charset)
    except UnicodeDecodeError:
        raise ContentError(f"{what} is not {charset}: send it as UTF-8") from None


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
    for name, sent in pairs:
        if not name.isascii():
            _decoded(_bytes_of(name), "the name of a field")  # This call only checks the name.
        parameter_schema = schemas.get(name) or {}
        if name not in arrays:
            arrays[name] = _schema_of_list(parameter_schema)
        item_schema = _schema_at(arrays[name], len(lists.get(name, ())), sent)
        definitions = parameter_schema.get("$defs", {})
        schema = resolved(parameter_schema if item_schema is None else item_schema, definitions)
        is_blank = isinstance(sent, str) and not sent and not _takes_blank(schema)
        if sent is not None and not is_blank:
            value = sent
            if isinstance(sent, str):
                value = _value_of(name, sent, schema, charsets.get(name, "UTF-8"))
            lists.setdefault(name, []).append(value)
        elif item_schema is not None and counts[name] > 1 and _is_nullable(schema):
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


def _value_of(name: str, sent: str, schema: Mapping[str, Any], charset: str) -> Any:
    """Return the value of a field that is no file. Raises `ContentError`.

    If the field is not UTF-8, a parameter of type bytes gets it as it is, and any other gets it
    decoded with `charset`. Valid UTF-8 wins over `charset`, because clients also declare one for
    what they send as UTF-8.
    """
    if sent.isascii():
        return text_value(sent, schema)
    data = _bytes_of(sent)
    try:
        text = data.decode()
    except UnicodeDecodeError:
        kinds = (schema, *schema.get("anyOf", ()))
        if any(kind.get("format") == "binary" for kind in kinds):
            return data
        text = _decoded(data, f"the field {name!r}", charset)
    return text_value(text, schema)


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
