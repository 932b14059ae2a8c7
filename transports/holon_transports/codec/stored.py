"""Encodes values that are stored for long, and read by later versions of the user's code.

The bytes have the form of `dumps`. The user's classes are restored by the rules of `_records`, and
are found under their qualified name if their file has moved or is run in another way. A value can
also be decoded without them.
"""

from __future__ import annotations

import datetime as dt
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import is_dataclass
from functools import lru_cache, partial
from typing import Any, Literal

import msgpack

from holon_actors.util.hidden_fields import Audience
from holon_actors.util.lazy_names import load_own_classes
from holon_actors.util.wire_names import stable_name
from holon_transports.codec._attributes import is_data
from holon_transports.codec._definitions import Definition, Maker
from holon_transports.codec._frames import Unframer
from holon_transports.codec._lowering import SIMPLE
from holon_transports.codec._marks import Code, Mark
from holon_transports.codec._records import (
    KINDS,
    NOTES,
    Record,
    may_derive,
    record_of,
    without_class,
)
from holon_transports.codec._scripts import closest, same_named, script_name
from holon_transports.codec._shapes import Field, Shape, is_created_normally, is_serializable
from holon_transports.codec.adapters import adapter_for
from holon_transports.codec.decoder import Decoder
from holon_transports.codec.encoder import Encoder
from holon_transports.codec.limits import Limits
from holon_transports.codec.registry import REGISTRY, REGISTRY_LOCK, wire_name
from holon_transports.errors import CodecError
from holon_transports.transport import Buffer

__all__ = [
    "REGISTRY_LOCK",
    "Classes",
    "Extensions",
    "class_count",
    "class_names",
    "decode",
    "encode",
    "extension",
    "has_only_plain_classes",
    "is_classless",
    "is_data",
    "is_found_by_name",
    "record_name",
    "record_of",
    "same_named",
    "stored_name",
    "subclasses",
]

# Which of the user's classes a decoded value has. Values of other classes are mostly dicts.
Classes = Literal[
    "all",  # a class that is unknown or does not match is a `CodecError`
    "exact",  # as "all", and so is a stored field that its class no longer has
    "message",  # as "all", and so is a stored field that its class has replaced by another
    "known",  # those that are known and match
    "event",  # as "known", if they have not replaced a stored field by another
    "checked",  # those that are known under exactly their stored name, and accept their fields
    "given",  # as "checked", and their loaded subclasses; only the types of fields are checked
    "none",
    "text",  # none, and a description replaces any value that cannot be decoded
]

_LIMITS = Limits(
    depth_max=100,
    items_max=2**28,
    frame_max=2**30,
    definitions_max=16_384,
    fields_max=16_384,
    int_max=2**24,
    name_max=4096,
)
_EXTENSION = "extension"
_NO_SUCH_FIELD = "a field is stored that the class does not have"
_HOLON = ("holon_actors.", "holon_transports.")
_SEQUENCES = frozenset({list, tuple, set, frozenset})
_TABLES = ("pandas", "polars", "pyarrow")
_TABLE_SHRINKS_MAX = 8  # a table may take this many times more memory than it has encoded bytes
_CLASSLESS = b"\x92\x00"  # the start of a value without classes
# The first bytes of small integers, nil, booleans, floats and other integers in MessagePack.
_SCALAR_CODES = frozenset({*range(0x80), *range(0xE0, 0x100), 0xC0, 0xC2, 0xC3, *range(0xCB, 0xD4)})
_is_text = str.__instancecheck__

# Making an encoder or a decoder takes longer than a small value does, so idle ones are kept. One
# that is in use is not here, which makes them safe for threads and for nested calls.
_IDLE_MAX = 128
_SMALL_BYTES = 4096
_idle_encoders: dict[object, _Encoder] = {}
_idle_decoders: dict[object, _Decoder] = {}
_idle_unframers: list[Unframer] = []

# Most messages are flat: one dataclass with simple fields. Their class is found by the bytes of
# its definition, which saves most of the time of decoding.
_FLAT_BYTES = 1024
_FIRST_CLASS = b"\x92\x01"  # the start of an item of the first defined class
_FLAT_MIDDLE = b"\xa1+\x90" + _FIRST_CLASS  # from the definition's last field, `NOTES`, on
_RESTORING = ("all", "exact", "message", "known", "event")
_CHECKING = ("checked", "given")
_flat_records: dict[object, Record] = {}


def extension(
    cls: type, name: str, read: Callable[[Any], Any], build: Callable[[Any], Any]
) -> Shape:
    """Return the shape of a class and its subclasses whose values are stored as `read(value)`."""
    fields = (Field("value", optional=False),)
    return Shape(
        cls, name, _EXTENSION, fields, lambda v: [read(v)], lambda got: build(got["value"])
    )


class Extensions:
    """Shapes from `extension`. They take precedence over the codec's own."""

    def __init__(self, *shapes: Shape) -> None:
        self.by_name: Mapping[str, Shape] = {shape.name: shape for shape in shapes}

    def shape_for(self, cls: type) -> Shape | None:
        """Return the first shape that covers a class, or None."""
        return next((each for each in self.by_name.values() if issubclass(cls, each.cls)), None)


def encode(
    value: object,
    extensions: Extensions,
    size_max: int,
    *,
    any_class: bool = False,
    for_callers: bool = False,
) -> bytes | None:
    """Return the bytes of a value, or None if they are more than `size_max`. With `any_class`, its
    classes need not be allowed. `for_callers` selects `read_for_callers`. Raises `CodecError`.
    """
    if type(value) is str and len(value) > size_max:
        return None
    if value is None or (type(value) is int and value.bit_length() < 64 and size_max > 16):
        packed: bytes = msgpack.Packer(buf_size=16).pack((0, value))
        return packed
    key = type(value), extensions, any_class, for_callers, REGISTRY.generation
    encoder = _idle_encoders.pop(key, None) or _Encoder(extensions, any_class, for_callers)
    encoder.bytes_left = encoder.size_max = size_max
    try:
        data = encoder.definition + encoder.pack((), value)
    except CodecError:
        if encoder.bytes_left < 0:
            return None
        raise
    if len(data) <= _SMALL_BYTES and encoder.prepare_for_next(type(value), data):
        _keep(_idle_encoders, key, encoder)
    return data if len(data) <= size_max else None


def _keep(idle: dict[object, Any], key: object, coder: object) -> None:
    if len(idle) >= _IDLE_MAX:
        idle.clear()
    idle[key] = coder


def decode(
    data: Buffer, extensions: Extensions, classes: Classes = "all", audience: Audience | None = None
) -> Any:
    """Return the value that `encode` was given. With an `audience`, a dict that stands for an
    object has only what its class shows to that. Raises `CodecError`.
    """
    if 2 < len(data) < 12 and data[:2] == _CLASSLESS and data[2] in _SCALAR_CODES:
        try:
            return msgpack.unpackb(data)[1]
        except ValueError as error:
            raise CodecError(f"not msgpack: {error}") from error
    flat_key = None
    if type(data) is bytes and len(data) <= _FLAT_BYTES and classes in _RESTORING:
        definition, _, rest = data.partition(_FLAT_MIDDLE)
        flat_key = definition, REGISTRY.generation
        if (record := _flat_records.get(flat_key)) is not None:
            if (value := _flat_value(record, rest)) is not None:
                return value
            flat_key = None
    *definitions, item = _objects_of(data)
    key = repr(definitions), extensions, classes, audience
    decoder = _idle_decoders.pop(key, None)
    if decoder is None:
        kind = _Decoder if classes in ("all", "exact", "message") else _LenientDecoder
        decoder = kind(extensions, classes, definitions)
        decoder.audience = audience
    value = decoder.value(*item)
    if len(key[0]) <= _SMALL_BYTES:
        _keep(_idle_decoders, key, decoder)
    if flat_key is not None and len(definitions) == 1 and item[0] == 1:
        _note_flat(flat_key, definitions[0], type(value))
    return value


def _note_flat(key: tuple[bytes, int], definition: Any, cls: type) -> None:
    """Remember the class of a decoded value, if it is a dataclass that has not changed."""
    if is_dataclass(cls) and definition[1][1] == "dataclass" and (record := record_of(cls)).is_flat:
        is_whole = msgpack.packb(definition) + _FIRST_CLASS == key[0] + _FLAT_MIDDLE
        if is_whole and definition[1][2] == [*record.fields, NOTES]:
            _keep(_flat_records, key, record)


def _flat_value(record: Record, packed_fields: bytes) -> Any:
    """Return a value whose fields are all simple, or None if it needs a decoder."""
    try:
        fields = msgpack.unpackb(packed_fields)
    except (ValueError, TypeError, OverflowError):
        return None
    return record.restore_flat(fields) if type(fields) is list else None


def record_name(data: Buffer) -> str | None:
    """Return the stored name of a value's class, if that is one of the user's. Raises
    `CodecError`.
    """
    *definitions, item = _objects_of(data)
    decoder = _NamingDecoder(Extensions(), "text", definitions)
    value = decoder.value(*item)
    return decoder.last[0] if decoder.last[1] is value else None


def is_classless(data: bytes) -> bool:
    """Return whether an encoded value defines no class. Its first two bytes are enough."""
    return data.startswith(_CLASSLESS)


def has_only_plain_classes(data: Buffer, extensions: Collection[str]) -> bool:
    """Return whether decoding a value only sets fields, and so runs no code of the user's. Its
    classes have to be known and unchanged. `extensions` names those that count as plain.
    """
    try:
        for definitions in _objects_of(data)[:-1]:
            for name, kind, fields, *_ in definitions.values():
                if kind == _EXTENSION and name in extensions:
                    continue
                if not _is_plain_record(name, kind, tuple(fields), REGISTRY.generation):
                    return False
    except (CodecError, ValueError, TypeError):  # the bytes are damaged, or a class is unknown
        return False
    return True


@lru_cache(1024)
def _is_plain_record(name: str, kind: str, fields: tuple[str, ...], generation: int) -> bool:
    if kind not in KINDS:
        return False
    record = _record_named(name, "all", generation)
    if record.kind != kind or fields != (*record.fields, NOTES):
        return False
    if kind == "dataclass" and not is_created_normally(record.cls):
        return False
    return kind == "member" or not may_derive(record.cls)


def class_count(data: Buffer) -> int:
    """Return the number of classes that an encoded value defines. Raises `CodecError`."""
    return len(_objects_of(data)) - 1


def class_names(data: Buffer) -> list[str]:
    """Return the names of the classes in an encoded value, without modules. Raises `CodecError`."""
    if data[:2] == _CLASSLESS:
        return []
    defined = (each for found in _objects_of(data)[:-1] for each in found.values())
    return sorted({name.rpartition(".")[2] for name, kind, *_ in defined if kind != _EXTENSION})


def _objects_of(data: Buffer) -> list[Any]:
    """Return the definitions of an encoded value, and then its item."""
    try:
        unframer = _idle_unframers.pop()
    except IndexError:
        unframer = Unframer(_LIMITS)
    objects = unframer.objects(data)
    _idle_unframers.append(unframer)
    count = [*map(type, objects)].count(list)
    if count != 1 or type(objects[-1]) is not list or len(objects[-1]) != 2:
        raise CodecError(f"expected one value, got {count}")
    return objects


def stored_name(cls: type) -> str:
    """Return the name under which a class is stored. That of a script's class includes the file."""
    name = wire_name(cls) or stable_name(cls)
    return (script_name(cls) or name) if name == f"__main__.{cls.__qualname__}" else name


def is_found_by_name(cls: type) -> bool:
    """Return False if stored values of a class are decoded as another class with its name."""
    try:
        return _record_named(stored_name(cls), "all", REGISTRY.generation).cls is cls
    except CodecError:
        return False


def subclasses(classes: Iterable[type]) -> Iterator[type]:
    """Yield classes and all their loaded subclasses, each once. Siblings come oldest first."""
    pending = list(classes)
    seen = set(map(id, pending))
    for cls in pending:
        yield cls
        direct: list[type] = type.__subclasses__(cls)
        for subclass in direct:
            if id(subclass) not in seen:
                seen.add(id(subclass))
                pending.append(subclass)


class _Encoder(Encoder):
    """Counts a lower bound of the size on its way, so that it gives up early on a huge value."""

    def __init__(self, extensions: Extensions, any_class: bool, for_callers: bool) -> None:
        super().__init__(_LIMITS, buffer_min=sys.maxsize)
        self.bytes_left = self.size_max = 0
        self.definition = b""  # of the class of the previous value, which `pack` will not repeat
        self._extensions = extensions
        self._any_class = any_class
        self._for_callers = for_callers

    def prepare_for_next(self, cls: type, data: bytes) -> bool:
        """Return whether another value of a class would get the same bytes as from a new encoder.
        `data` is the value that was just encoded.
        """
        if len(self._known) == bool(self.definition):
            return True
        known = self._known.get(cls)
        if known is None or len(self._known) > 1 or known.shape.kind not in KINDS:
            return False

        def take(value: Any) -> list[Any]:  # unlike `pack`, it counts the size of simple fields
            fields = known.read(value)
            self._lower_fields(known.shape, fields, self._depth_max)
            return fields

        self._known[cls] = known._replace(take=take)
        self.definition = self._packer.pack(_objects_of(data)[0])
        return True

    def _pack_with_lists(self, header: tuple[Any, ...], value: object) -> bytes:
        self.bytes_left = self.size_max
        return super()._pack_with_lists(header, value)

    def _use(self, size: int) -> None:
        self.bytes_left -= size
        if self.bytes_left < 0:
            raise CodecError("too large")

    def lower(self, value: Any, left: int) -> Any:
        cls = type(value)
        if cls in _SEQUENCES or cls is dict:
            self._use(len(value) + 1)
            self._use(sum(map(len, filter(_is_text, value))))
            if cls is dict:
                self._use(sum(map(len, filter(_is_text, value.values()))))
        elif cls is dt.datetime:
            value = _with_standard_zone(value)
        elif (known := self._known.get(cls)) is not None and known.shape.kind in KINDS:
            return self._lower_message(value, left)
        else:
            self._check_array(value)
        return super().lower(value, left)

    def content(self, data: bytes | memoryview) -> bytes | int:
        self._use(len(data))
        return super().content(data)

    def _class_and_payload(self, value: object) -> tuple[int, Any]:
        self._check_array(value)
        return super()._class_and_payload(value)

    def _check_array(self, value: Any) -> None:
        """Give up on an array or table that is too large, before it is copied."""
        package = type(value).__module__.partition(".")[0]
        size = 0
        if package in _TABLES:
            size = _table_size(value) // _TABLE_SHRINKS_MAX
        elif package == "numpy" and hasattr(value, "nbytes"):
            size = value.size if value.dtype.hasobject else value.nbytes
        if size > self.bytes_left:
            self._use(size)

    def _lower_fields(self, shape: Shape, fields: list[Any], left: int) -> None:
        size, is_simple = len(fields), left > 0
        for item in fields:
            if type(item) is str:
                size += len(item)
            elif type(item) not in SIMPLE:
                size += len(item) if type(item) is bytes else 0
                is_simple = False
        self._use(size)
        if not is_simple:
            super()._lower_fields(shape, fields, left)

    def _shape_and_kind(self, cls: type) -> tuple[Shape | None, None]:
        shape = self._extensions.shape_for(cls) or adapter_for(cls)
        if shape is not None or not is_serializable(cls):
            return shape, None
        is_allowed = self._any_class or _is_allowed(cls, REGISTRY.generation)
        return _shape_of(cls, stored_name(cls), self._for_callers) if is_allowed else None, None


def _with_standard_zone(when: dt.datetime) -> dt.datetime:
    """Replace a fixed offset of another library, such as dateutil's UTC, by Python's own."""
    zone = when.tzinfo
    if zone is None or type(zone) is dt.timezone or type(zone).__module__ == "zoneinfo":
        return when
    offset = zone.utcoffset(None)
    return when if offset is None else when.replace(tzinfo=dt.timezone(offset))


def _table_size(table: Any) -> int:
    if hasattr(type(table), "estimated_size"):
        return int(table.estimated_size())
    if hasattr(type(table), "nbytes"):
        return int(table.nbytes)
    return int(table.memory_usage().sum()) if hasattr(type(table), "memory_usage") else 0


@lru_cache(1024)
def _is_allowed(cls: type, generation: int) -> bool:
    """Return whether a class or one of its bases is allowed."""
    with REGISTRY_LOCK:
        if wire_name(cls) is not None and REGISTRY.name_of(cls) is None:
            REGISTRY.add_hinted(cls)  # a script's message class, copied to a worker process
        return any(REGISTRY.name_of(base) is not None for base in cls.__mro__)


@lru_cache(1024)
def _shape_of(cls: type, name: str, for_callers: bool) -> Shape:
    record = record_of(cls)
    fields = tuple(Field(field, optional=False) for field in (*record.fields, NOTES))
    read = record.read_for_callers if for_callers else record.read
    return Shape(cls, name, record.kind, fields, read, dict)


@lru_cache(1024)
def _record_named(name: str, classes: Classes, generation: int) -> Record:
    """Return the class that a stored name means here. Raises `CodecError`."""
    with REGISTRY_LOCK:
        is_known = REGISTRY.find(name) is not None
    if not is_known:
        load_own_classes(name)
    with REGISTRY_LOCK:
        cls = REGISTRY.find(name)
        if cls is None and classes != "checked":
            own = (each for each in REGISTRY.classes() if not each.__module__.startswith(_HOLON))
            alike = same_named(name, subclasses(own))
            if classes == "given":
                alike = [each for each in alike if _is_named(each, name)]
            cls = next(reversed(alike), None)
    if cls is None:
        raise CodecError(
            "the class of a stored value is not known here: name it in a type hint of the step. If"
            " it was renamed, call register_message() with this name in aliases=",
            message=name,
        )
    return record_of(cls)


def _is_named(cls: type, name: str) -> bool:
    """Return whether a class has a stored name, also if its file is a script in one process."""
    return stored_name(cls) == name or closest(name, [cls]) is cls


class _Decoder(Decoder):
    audience: Audience | None = None

    def __init__(self, extensions: Extensions, classes: Classes, definitions: list[Any]) -> None:
        super().__init__(_LIMITS)
        self._extensions = extensions
        self._classes = classes
        for definition in definitions:
            self._define(definition)

    def _maker(self, class_id: Any) -> Maker:
        definition = self._defined(class_id)
        if definition.kind in KINDS:
            return self._record_maker(definition)
        if definition.kind != _EXTENSION:
            return super()._maker(class_id)
        shape = self._extensions.by_name.get(definition.name)
        if shape is None:
            raise CodecError(
                "this version of Holon cannot read it: upgrade", message=definition.name
            )
        return lambda _, fields, left: shape.build({"value": self.lift(fields[0], left - 1)})

    def _record(self, definition: Definition) -> Record:
        record = _record_named(definition.name, self._classes, REGISTRY.generation)
        kinds = {record.kind, definition.kind}
        if len(kinds) > 1 and (self._classes in _CHECKING or "member" in kinds):
            reason = f"a {definition.kind} is stored, but the class is a {record.kind}"
            raise CodecError(reason, message=definition.name)
        if self._classes in ("message", "event"):
            lost = set(definition.fields) - {*record.fields, NOTES}
            if lost and (added := set(record.fields) - {*definition.fields}):
                reason = f"{_NO_SUCH_FIELD}, and {min(added)!r} would get its default instead"
                raise CodecError(reason, message=definition.name, field=min(lost))
        return record

    def _record_maker(self, definition: Definition) -> Maker:
        record = self._record(definition)
        kept = [(at, name) for at, name in enumerate(definition.fields) if name in record.fields]
        is_exact = self._classes == "exact"
        if is_exact and (lost := set(definition.fields) - {*record.fields, NOTES}):
            raise CodecError(_NO_SUCH_FIELD, message=definition.name, field=min(lost))

        def make(_: Decoder, fields: Any, left: int) -> Any:
            values = {name: self.lift(fields[at], left - 1) for at, name in kept}
            notes = self.lift(fields[-1], left - 1) or {}
            if is_exact and not record.has_place_for(notes):
                raise CodecError(_NO_SUCH_FIELD, message=definition.name)
            return record.restore(values, notes, checked=False)

        return make


class _LenientDecoder(_Decoder):
    """Does without the classes that it cannot or should not use."""

    def _record_maker(self, definition: Definition) -> Maker:
        record = None
        if self._classes in ("known", "event", *_CHECKING):
            with suppress(CodecError):
                record = self._record(definition)
        return partial(self._make, definition, record)

    def _make(
        self, definition: Definition, record: Record | None, _: Decoder, fields: Any, left: int
    ) -> Any:
        values = dict(zip(definition.fields, self.lift_all(fields, left), strict=True))
        notes = values.pop(NOTES) or {}
        if record is not None:
            kept = {name: values[name] for name in record.fields if name in values}
            with suppress(Exception):  # of the user's class
                return record.restore(kept, notes, checked=self._checks(record, kept))
            if self._classes in _CHECKING:
                values = record.for_validation(values)
        is_text = self._classes == "text"
        return without_class(
            definition.kind, values, notes, for_display=is_text, audience=self.audience
        )

    def _checks(self, record: Record, values: dict[str, Any]) -> bool:
        """A model has validated its fields, also one that does not look like its hint."""
        if self._classes == "given":
            return record.kind != "pydantic" and bool(record.misfits(values))
        return self._classes == "checked"

    def value(self, class_id: Any, payload: Any, buffers: Sequence[Buffer] = ()) -> Any:
        if class_id and self._classes == "text":  # a reused decoder would bypass `message`
            return self.message(class_id, payload, self._depth_max)
        return super().value(class_id, payload, buffers)

    def message(self, class_id: Any, fields: Any, left: int) -> Any:
        try:
            return super().message(class_id, fields, left)
        except Exception:  # for example, a library is missing
            if self._classes != "text":
                raise
            return f"<{self._defined(class_id).name.partition(' ')[0]}>"

    def lift(self, packed: Any, left: int) -> Any:
        if type(packed) is not list or not packed or type(packed[0]) is not Mark:
            return super().lift(packed, left)
        code = packed[0].code
        if code in (Code.SET, Code.FROZENSET, Code.DICT):
            return _collection(code, self.lift_all(packed[1:], left))
        try:
            return super().lift(packed, left)
        except (ValueError, TypeError):
            if self._classes != "text":
                raise
            return f"<{code.name.lower()}>"


class _NamingDecoder(_LenientDecoder):
    """Notes the object that it has made last, which is the outermost one."""

    last: tuple[str | None, Any] = None, None

    def _make(self, definition: Definition, *arguments: Any) -> Any:
        self.last = definition.name, super()._make(definition, *arguments)
        return self.last[1]


def _collection(code: Code, items: list[Any]) -> Any:
    """Return a set or dict. If dicts have replaced its keys, return a list of members or pairs."""
    if code is Code.DICT:
        items = list(zip(items[::2], items[1::2], strict=True))
    try:
        if code is Code.DICT:
            return dict(items)
        return set(items) if code is Code.SET else frozenset(items)
    except TypeError:
        return items
