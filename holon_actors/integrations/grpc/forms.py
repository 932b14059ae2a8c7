"""Converts between Python values and the protobuf messages of requests and replies.

Each type of message has a `Form`, which is built once and knows how to read and write its fields.

Protobuf cannot express some differences that matter to a flow. So `GrpcClient` adds *marks* to a
request: fields that no `.proto` file declares, and that other programs ignore.

- `_EMPTY_FIELDS` is repeated with the number of each field that is None, an empty list or an empty
  dict. Protobuf sends those like a field that was left out.
- `_IS_BYTES` marks a `Value` whose text stands for bytes.
- `_IS_FLOAT` marks a `Value` that is a whole float, or a list of floats.

A mark with another meaning would need another number.

A value that its field cannot hold raises `Misfit`.
"""

from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from google.protobuf import message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.unknown_fields import UnknownFieldSet
from pydantic_core import SchemaValidator

from holon_actors.integrations.grpc.field_types import json_name
from holon_actors.integrations.grpc.misfits import Misfit
from holon_actors.typed_values.client_input import ObjectFields
from holon_actors.typed_values.served_values import json_key, served_plain, with_bytes
from holon_actors.typed_values.to_json import ResultNotJson, plain

_EXACT = 2**53  # A float holds every integer up to this one exactly.

_INT64 = range(-(2**63), 2**63)
_DURATION = SchemaValidator({"type": "timedelta"})
_BOOLEAN = SchemaValidator({"type": "bool"})

# A `Value` is protobuf's message for any JSON value.
_VALUE = "google.protobuf.Value"
# The field numbers of the marks. `varint(NUMBER << 3)` is the tag that starts such a field, and a
# second varint is its value.
_EMPTY_FIELDS = 18_999
_IS_BYTES = 18_998
_IS_FLOAT = 18_997


# --- any JSON value as a `google.protobuf.Value` ---
#
# A `Value` has no integers, only floats. An integer that a float would change is rejected.


def read_value(message: Any) -> Any:
    """Return the JSON value in a message."""
    match message.WhichOneof("kind"):
        case "number_value":
            number = message.number_value
            is_whole = number.is_integer() and abs(number) < 2**64
            return int(number) if is_whole and not _has_mark(message, _IS_FLOAT) else number
        case "string_value":
            is_bytes = _has_mark(message, _IS_BYTES)
            return message.string_value.encode() if is_bytes else message.string_value
        case "bool_value":
            return message.bool_value
        case "list_value" if _has_mark(message, _IS_FLOAT):
            return [item.number_value for item in message.list_value.values]
        case "list_value":
            return [read_value(item) for item in message.list_value.values]
        case "struct_value":
            fields = message.struct_value.fields
            # The order of a protobuf map differs from one process to the next.
            return {key: read_value(fields[key]) for key in sorted(fields)}
    return None


def _has_mark(message: Any, number: int) -> bool:
    fields = UnknownFieldSet(message)
    return len(fields) > 0 and any(field.field_number == number for field in fields)


def has_float_marks(data: bytes) -> bool:
    """Return whether an encoded request may have a whole float in a `Value`."""
    return varint(_IS_FLOAT << 3) in data


def write_value(message: Any, value: Any, is_request: bool = False) -> None:
    """Put a JSON value in a message. Raises `Misfit` and `ValueError`."""
    match value:
        case None:
            message.null_value = 0
        case bool():
            message.bool_value = value
        case int() if abs(value) > _EXACT and not _survives_as_float(value):
            raise Misfit(f"{value} is too large to be represented exactly; send it as a string")
        case int() | float():
            message.number_value = value
            if is_request and isinstance(value, float) and value.is_integer():
                message.MergeFromString(varint(_IS_FLOAT << 3) + varint(1))
        case str():
            message.string_value = value
        case list():
            message.list_value.SetInParent()
            are_floats = is_request and {*map(type, value)} == {float}
            if are_floats:
                message.MergeFromString(varint(_IS_FLOAT << 3) + varint(1))
            for item in value:
                write_value(message.list_value.values.add(), item, is_request and not are_floats)
        case bytes():
            message.string_value = _text_of(value)
            message.MergeFromString(varint(_IS_BYTES << 3) + varint(1))
        case _:
            message.struct_value.SetInParent()
            for key, item in value.items():
                write_value(message.struct_value.fields[key], item, is_request)


def _survives_as_float(number: int) -> bool:
    return abs(number) < 2**64 and int(float(number)) == number


def _text_of(data: bytes) -> str:
    """Return the text that a parameter of type `bytes` reads as these bytes."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise Misfit("this field takes JSON values, in which bytes have to be UTF-8") from None


# --- conversions for scalar fields ---


def _integer(value: Any) -> int:
    value = plain(value)
    if isinstance(value, str | float):
        try:
            number = int(value)
        except ValueError, OverflowError:
            raise _rejected("an integer", value) from None
        if isinstance(value, float) and number != value:
            raise _rejected("an integer", value)
        value = number
    if not isinstance(value, int):
        raise _rejected("an integer", value)
    if value not in _INT64:
        raise Misfit(f"integers are limited to 64 bits, got {value.bit_length() + 1} bits")
    return int(value)  # This also turns a bool into an int.


def _number(value: Any) -> float:
    if not isinstance(value, float):  # A float stays as it is, including NaN and infinity.
        value = plain(value)
    try:
        # Pydantic writes a duration in ISO 8601, such as "PT5S".
        if isinstance(value, str) and value.lstrip("-").startswith("P"):
            return _DURATION.validate_python(value).total_seconds()  # type: ignore[no-any-return]
        return float(value)
    except TypeError, ValueError, OverflowError:
        raise _rejected("a number", value) from None


def _text(value: Any) -> str:
    value = plain(value)
    if not isinstance(value, str):
        raise _rejected("text", value)
    try:
        value.encode()
    except UnicodeEncodeError:
        raise Misfit("the string contains an unpaired surrogate") from None
    return value


def _text_of_input(value: Any) -> str:
    """Convert a request's value to text. Bytes are decoded, as validation would do."""
    try:
        return _text(value.decode() if type(value) is bytes else value)
    except UnicodeDecodeError:
        raise Misfit("this field takes text, so bytes have to be UTF-8") from None


def _bytes(value: Any) -> bytes:
    if isinstance(value, str):
        return _text(value).encode()
    if not isinstance(value, bytes | bytearray | memoryview):
        raise _rejected("bytes", value)
    return bytes(value)


def _boolean(value: Any) -> bool:
    value = plain(value)
    try:
        return bool(_BOOLEAN.validate_python(value))
    except ValueError:
        raise _rejected("true or false", value) from None


def _rejected(expected: str, value: Any) -> Misfit:
    return Misfit(f"expected {expected}, got {type(value).__name__}")


# By the type of the field: the Python type that needs no change, and the conversion of others.
SCALARS: dict[int, tuple[type, Callable[[Any], Any]]] = {
    FieldDescriptor.TYPE_INT64: (int, _integer),
    FieldDescriptor.TYPE_DOUBLE: (float, _number),
    FieldDescriptor.TYPE_STRING: (str, _text),
    FieldDescriptor.TYPE_BYTES: (bytes, _bytes),
    FieldDescriptor.TYPE_BOOL: (bool, _boolean),
}
REQUEST_SCALARS = {**SCALARS, FieldDescriptor.TYPE_STRING: (str, _text_of_input)}


@dataclass(slots=True)
class _Field:
    """How to read and write one field of a message."""

    name: str
    number: int
    many: str  # "list", "map", or "" for a single value
    is_nullable: bool  # whether the value is None if the field is left out
    read: Callable[[Any], Any] | None  # None for a scalar, which needs no conversion
    exact: type | None  # values of this type need no conversion
    convert: Callable[[Any], Any]  # converts any other value for a scalar field
    fill: Callable[[Any, Any], None] | None  # writes a value into a field that is a message


class Form:
    """Reads and writes one type of message.

    - `nullable` has the full names of the fields that read as None if they are left out. By default
      all do, as in replies.
    - `optional` has the full names of the fields that have no value at all if they are left out.
    - `is_strict` is for the requests of a client. It rejects keys that no field takes, and bytes
      that a server would read as other bytes.
    - `forms` has the forms that were built so far, by the full names of their messages.
    """

    def __init__(
        self,
        described: Descriptor,
        nullable: Container[str] | None = None,
        *,
        optional: Container[str] | None = None,
        is_strict: bool = False,
        forms: dict[str, Form] | None = None,
    ) -> None:
        self.message: Any = message_factory.GetMessageClass(described)
        self._is_strict = is_strict
        forms = {} if forms is None else forms
        # Register before building the fields, because a type may refer to itself.
        forms[described.full_name] = self

        def form_of(part: Descriptor) -> Form:
            form = forms.get(part.full_name)
            return form or Form(part, nullable, optional=optional, is_strict=is_strict, forms=forms)

        self._fields = {
            _key_of(field): _field(field, nullable, form_of, is_strict)
            for field in described.fields
        }
        # The numbers of the fields in `optional`.
        self._optional: set[int] | None = None
        if optional is not None:
            self._optional = {
                field.number for field in described.fields if field.full_name in optional
            }

    # --- reading ---

    def read(self, message: Any) -> dict[str, Any]:
        """Return the values in a message. A field that was left out is there only if it is not
        `optional`, and is nullable or has many values.
        """
        values = {}
        optional = self._optional
        empty = None  # the numbers of the fields that are marked as empty, read only if needed
        for key, field in self._fields.items():
            name = field.name
            if field.many:
                value = _read_many(field, getattr(message, name))
                has_value = bool(value)
            elif message.HasField(name):
                has_value = True
                value = getattr(message, name)
                if field.read is not None:
                    value = field.read(value)
            else:
                has_value = False
                value = None
            if not has_value and optional is not None:
                if empty is None:
                    empty = _sent_as_empty(message)
                has_value = field.number in empty
                if not has_value and field.number in optional:
                    continue
            if has_value or field.many or field.is_nullable:
                values[key] = value
        return values

    # --- writing ---

    def write(self, values: Mapping[str, Any]) -> Any:
        """Return a message with these values. Raises `Misfit`."""
        message = self.message()
        self.fill(message, values)
        return message

    def fill(self, message: Any, value: Any) -> None:
        """Put an object in a message. Raises `Misfit`."""
        values = _values_of(value)
        checks_keys = self._is_strict and type(values) is not ObjectFields
        if checks_keys and not self._fields.keys() >= values.keys():
            name = next(name for name in values if name not in self._fields)
            raise Misfit(f"no such field; available: {', '.join(self._fields)}", (name,))
        for name, field in self._fields.items():
            if name in values:
                self._set_checked(message, field, values[name])
                if self._is_strict and not _has_value(message, field):
                    message.MergeFromString(varint(_EMPTY_FIELDS << 3) + varint(field.number))

    def write_only(self, name: str, value: Any) -> Any:
        """Return a message with one field set. Raises `Misfit`."""
        message = self.message()
        self._set_checked(message, self._fields[name], value)
        return message

    def _set_checked(self, message: Any, field: _Field, value: Any) -> None:
        """Set a field. Any failure is raised as a `Misfit` whose path starts with the field."""
        try:
            self._set(message, field, value)
        except Misfit as error:
            raise error.within(field.name) from None
        except ResultNotJson as error:
            raise Misfit(f"{error.reason}, at {error.path}", (field.name,)) from None
        except RecursionError:
            raise Misfit("nested too deeply, or contains itself", (field.name,)) from None

    @staticmethod
    def _set(message: Any, field: _Field, value: Any) -> None:
        name = field.name
        if field.many == "list":
            _add_items(field, getattr(message, name), value)
        elif field.many == "map":
            _add_entries(field, getattr(message, name), value)
        elif field.fill is not None:
            # None leaves a nested message unset. A `Value` holds it as null.
            if value is not None or field.read is read_value:
                part = getattr(message, name)
                part.SetInParent()
                field.fill(part, value)
        elif value is not None:
            if type(value) is field.exact:
                try:
                    setattr(message, name, value)
                    return
                except ValueError:
                    pass  # The conversion below reports what is wrong.
            setattr(message, name, field.convert(value))


def varint(number: int) -> bytes:
    """Return a number of at least 0 as protocol buffers encode it."""
    low = number & 0x7F
    high = number >> 7
    return bytes([low | 0x80]) + varint(high) if high else bytes([low])


def _has_value(message: Any, field: _Field) -> bool:
    return bool(getattr(message, field.name) if field.many else message.HasField(field.name))


def _sent_as_empty(message: Any) -> list[Any]:
    """Return the numbers of the fields that the mark `_EMPTY_FIELDS` lists."""
    return [field.data for field in UnknownFieldSet(message) if field.field_number == _EMPTY_FIELDS]


def _key_of(field: FieldDescriptor) -> str:
    """Return the name of a field in Python: its `json_name`, if it was given one."""
    return str(field.name if field.json_name == json_name(field.name) else field.json_name)


def _field(
    field: FieldDescriptor,
    nullable: Container[str] | None,
    form_of: Callable[[Descriptor], Form],
    is_strict: bool,
) -> _Field:
    """Return how to read and write a field."""
    name = field.name
    many = "list" if field.is_repeated else ""
    inner = field
    is_nullable = nullable is None or field.full_name in nullable
    if field.message_type is not None and field.message_type.GetOptions().map_entry:
        many = "map"
        inner = field.message_type.fields_by_name["value"]
    described = inner.message_type
    if described is None:
        scalars = REQUEST_SCALARS if is_strict else SCALARS
        exact, convert = scalars[inner.type]
        return _Field(name, field.number, many, is_nullable, None, exact, convert, None)
    if described.full_name == _VALUE:
        # A `Value` can hold null itself, so in a request a missing one does not mean None.
        is_nullable = nullable is None
        fill_value = partial(_fill_value, is_strict)
        return _Field(name, field.number, many, is_nullable, read_value, None, plain, fill_value)
    form = form_of(described)
    return _Field(name, field.number, many, is_nullable, form.read, None, plain, form.fill)


def _read_many(field: _Field, container: Any) -> Any:
    read = field.read
    if field.many == "map":
        # The order of a protobuf map differs from one process to the next.
        if read is None:
            return {key: container[key] for key in sorted(container)}
        return {key: read(container[key]) for key in sorted(container)}
    return list(container) if read is None else [read(item) for item in container]


def _fill_value(is_request: bool, message: Any, value: Any) -> None:
    try:
        json_value = with_bytes(value) if is_request else served_plain(value)
        write_value(message, json_value, is_request)
    except UnicodeEncodeError:
        raise Misfit("a string contains an unpaired surrogate") from None


def _add_items(field: _Field, target: Any, value: Any) -> None:
    """Put the items of a list into the repeated field `target`. Raises `Misfit`."""
    items = value if isinstance(value, list | tuple) else served_plain(value)
    if not isinstance(items, list | tuple):
        raise Misfit(f"expected a list, got {type(value).__name__}")
    if field.fill is None:
        try:
            target.extend(items)
            return
        except TypeError, ValueError:
            del target[:]  # Some items need a conversion, so start again.
    index = 0
    try:
        for index, item in enumerate(items):  # noqa: B007  # The `except` block reads the index.
            if field.fill is None:
                target.append(field.convert(item))
            else:
                field.fill(target.add(), item)
    except Misfit as error:
        raise error.within(index) from None


def _add_entries(field: _Field, target: Any, value: Any) -> None:
    """Put the entries of a dict into the map field `target`. Raises `Misfit`."""
    entries = value if isinstance(value, Mapping) else served_plain(value)
    if not isinstance(entries, Mapping):
        raise Misfit(f"expected an object, got {type(value).__name__}")
    for key, item in entries.items():
        # A key that is no string gets the text that it would have as a key in JSON.
        name = key if isinstance(key, str) else json_key(key)
        try:
            if field.fill is None:
                target[name] = field.convert(item)
            else:
                field.fill(target[name], item)
        except Misfit as error:
            raise error.within(name) from None


def _values_of(value: Any) -> Mapping[str, Any]:
    """Return the fields of an object by name."""
    if isinstance(value, Mapping):
        return value
    fields = served_plain(value)
    if not isinstance(fields, dict):
        raise Misfit(f"expected an object, got {type(value).__name__}")
    return fields
