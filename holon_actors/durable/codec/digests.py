"""Digests of inputs, by which replay recognizes a step. They are stored, so they must never change.

A value is reduced to its *content*: plain values that msgpack packs in only one way. The digest is
BLAKE2b of those bytes. A list and a tuple have the same content, and so have an object and a dict
of its fields. A type that msgpack lacks becomes a list that starts with a tag.
"""

from __future__ import annotations

import builtins
import dataclasses
import datetime as dt
import math
import re
import sys
import types
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, ValuesView
from collections.abc import Set as AbstractSet
from contextlib import suppress
from contextvars import Context, ContextVar
from dataclasses import dataclass
from decimal import Decimal
from enum import Enum, Flag
from functools import lru_cache, partial
from hashlib import blake2b
from inspect import isroutine
from pathlib import PurePath
from random import Random
from types import CodeType, FunctionType, SimpleNamespace
from typing import Any, get_origin
from uuid import UUID

from holon_transports import CodecError
from holon_transports.codec.adapters import adapter_for
from holon_transports.codec.registry import wire_name
from holon_transports.codec.stored import is_data, record_of
from msgpack import ExtType, Packer

from holon_actors.durable.codec.histories import ITEMS_MIN, Histories, ItemReader, Piece
from holon_actors.flows import Flow, FlowInputError
from holon_actors.flows._function import FunctionBody
from holon_actors.flows.inputs import (
    Args,
    CallArguments,
    NamedInput,
    NoInput,
    Parameters,
    bind_input,
)
from holon_actors.flows.schema import ExternalInput
from holon_actors.flows.shape import entry_of
from holon_actors.util.lazy_items import with_lists
from holon_actors.util.user_errors import error_text
from holon_actors.util.wire_names import stable_name

_SIZE = 16

_LAZY_IMPORT = getattr(types, "LazyImportType", None)  # of Python 3.15

_DEPTH_MAX = 128
_INLINE_BYTES_MAX = 256  # longer bytes are replaced by their digest
_MESSAGE_CHARS = 10_000  # of an exception; fewer than a stored one keeps
_ARITY = "_digest_arity"  # in a flow
_DEFAULTS = "_digest_defaults"  # in a flow: the defaults of its parameters

_EXACT = frozenset({type(None), bool, int, str})  # their own content
_PLAIN = _EXACT | {float}  # a list of these is packed faster than it is compared
_TEXT = frozenset({str})
# Calling one of these has no side effect, and always gives the same value.
_CONSTANT_CLASSES = (
    list,
    dict,
    set,
    frozenset,
    tuple,
    str,
    bytes,
    bytearray,
    int,
    float,
    bool,
    deque,
    defaultdict,
    Counter,
    OrderedDict,
    Decimal,
    dt.timedelta,
)

Reducer = Callable[[Any, int], Any]

_histories: ContextVar[Histories | None] = ContextVar("histories", default=None)  # in a digest
_has_names = ContextVar("has_names", default=False)  # in `wire_digest`
_of_unions: ContextVar[frozenset[type]] = ContextVar("of_unions", default=frozenset())


# Packs and hashes the content of a value, which `digests` defines. The bytes must never change.


@dataclass(frozen=True, eq=False)
class PackedList:
    """The content of a list whose items are packed already."""

    size: int
    pieces: list[Piece]

    __hash__ = None  # type: ignore[assignment]

    def __eq__(self, other: object) -> bool:
        return type(other) is list and len(other) == self.size and packed(other) == packed(self)


class _HasPackedList(Exception):
    """Msgpack cannot insert bytes that are packed already."""


def tagged(name: str, *parts: Any) -> list[Any]:
    """Return the content of a value whose type msgpack lacks."""
    return [_tag(name), *parts]


def hash_of(data: Any) -> bytes:
    """Return the hash of bytes."""
    return blake2b(data, digest_size=_SIZE).digest()


def digest_of(content: Any) -> bytes:
    """Return the hash of `packed(content)`."""
    try:
        return blake2b(_packer().pack(content), digest_size=_SIZE).digest()
    except _HasPackedList:
        hasher = blake2b(digest_size=_SIZE)
    for part in _parts(content):
        hasher.update(part)
    return hasher.digest()


def packed(content: Any) -> bytes:
    """Return the bytes of a content."""
    try:
        data: bytes = _packer().pack(content)
    except _HasPackedList:
        return b"".join(_parts(content))
    return data


def packed_items(contents: list[Any]) -> bytes:
    """Return the bytes of a list without its header. It must not contain a `PackedList`."""
    return b"".join(map(_packer().pack, contents))


def _parts(content: Any) -> Iterator[bytes | memoryview]:
    packer = _packer()
    if type(content) is PackedList:
        yield packer.pack_array_header(content.size)
        yield from (memoryview(data)[:size] for data, size in content.pieces)
        return
    try:
        yield packer.pack(content)
    except _HasPackedList:
        is_map = type(content) is dict
        yield (packer.pack_map_header if is_map else packer.pack_array_header)(len(content))
        for item in [each for pair in content.items() for each in pair] if is_map else content:
            yield from _parts(item)


def _packer() -> Any:
    return Packer(default=_packable, unicode_errors="surrogatepass", buf_size=1024)


def _packable(value: int | PackedList) -> Any:
    if isinstance(value, PackedList):
        raise _HasPackedList
    return tagged("int", value.to_bytes(value.bit_length() // 8 + 1, "big", signed=True))


@lru_cache(128)
def _tag(name: str) -> ExtType:
    return ExtType(1, name.encode())


# Finds the names that the code of a function uses, and their values.


def names_in(code: CodeType) -> Iterator[str]:
    """Yield the global names and attributes that code uses, also in its nested functions."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from names_in(constant)


def globals_named(names: Iterable[str], namespace: Mapping[str, Any]) -> list[Any]:
    """Return the values of those names that a module has. A lazy import is carried out."""
    found = []
    for name in names:
        value: Any = namespace.get(name)
        if type(value) is _LAZY_IMPORT:
            with suppress(Exception):  # the code that uses the name gets this error too
                found.append(value.resolve())
        elif value is not None:
            found.append(value)
    return found


def value_digest(value: object) -> bytes:
    """Return the 16 bytes that identify a value. Raises `CodecError` if it has no stable
    content.
    """
    try:
        return _value_digest(value)
    except CodecError as error:
        return _value_digest(_with_lists(value, error))


def wire_digest(value: object) -> bytes:
    """Return a digest that also has wire names and further attributes. Raises `CodecError`."""
    digest: bytes = _with_names(value_digest, value)
    return digest


def union_digest(flow: Flow[Any, Any], value: Any, classes: frozenset[type]) -> bytes:
    """Return the digest of the names of some classes, and that of an input with these names."""
    context = Context()
    context.run(_of_unions.set, classes)
    names = digest_of(sorted(cls.__name__ for cls in classes))
    return names + context.run(input_digest, flow, value)


def _with_names(function: Callable[[Any], Any], value: object) -> Any:
    context = Context()
    context.run(_has_names.set, True)
    return context.run(function, value)


def _of_class(cls: type, content: Any) -> Any:
    """Return the content of an object, with the name of its class if the digest has those."""
    if not _has_names.get() or not (issubclass(cls, Enum | BaseException) or _is_record(cls)):
        return content
    name = wire_name(cls) or stable_name(cls)
    module, _, rest = name.partition(".")
    if module in ("__main__", "__mp_main__"):  # another process imports the script
        script = sys.modules.get(module)
        stem = PurePath(getattr(script, "__file__", module)).stem
        name = f"{getattr(getattr(script, '__spec__', None), 'name', stem)}.{rest}"
    return tagged("class", name, content)


def _value_digest(value: object) -> bytes:
    return digest_of(_checked("the input", value))


def _with_lists(value: object, error: CodecError) -> Any:
    """Return a value with lists instead of pydantic's iterators. Raises `error` if it has none."""
    try:
        listed, has_replaced = with_lists(value)
    except RecursionError:
        raise error from None
    except Exception as cause:  # validators and generators may raise anything
        raise CodecError(f"reading an iterable in the input raised {cause!r:.200}") from cause
    if not has_replaced:
        raise error
    return listed


def input_digest(flow: Flow[Any, Any], value: Any, histories: Histories | None = None) -> bytes:
    """Return the 16 bytes that identify an input of a flow, however its arguments are passed.

    The first parameter and the required ones count by position, the others by name. With the
    `histories` of a job, the digest is the same, and faster for a list that has grown.

    Raises:
        CodecError: an argument has no stable content; the message names the parameter.
    """
    if type(value) in _EXACT and _arity(flow) == 1 and _has_one_parameter(flow):
        return digest_of(_call([value], {}))
    is_plain = type(value) is CallArguments and not value.kwargs and len(value.args) == _arity(flow)
    if is_plain and _EXACT.issuperset(map(type, value.args)):
        return digest_of(_call([*value.args], {}))
    token = _histories.set(histories)
    try:
        return _plain_digest(flow, value) if is_plain else _input_digest(flow, value)
    except CodecError as error:
        return _input_digest(flow, _with_lists(value, error))
    finally:
        _histories.reset(token)


def is_digested_whole(flow: Flow[Any, Any], value: Any) -> bool:
    """Return True if `input_digest(flow, value)` is sure to be `value_digest(value)`."""
    if type(value) in (Args, CallArguments, ExternalInput, NamedInput, NoInput):
        return False
    entry = entry_of(flow)
    parameters = getattr(entry.body, "parameters", None)
    if not isinstance(parameters, Parameters):
        return True
    if parameters.shape != "one" or not parameters.positional:
        return False
    return parameters.positional[0] not in _parameter_defaults(entry)


def _plain_digest(flow: Flow[Any, Any], call: CallArguments) -> bytes:
    """Return the digest of arguments that need no binding: one for each parameter, in order."""
    try:
        return digest_of(_call([_content(item, _DEPTH_MAX) for item in call.args], {}))
    except Exception:  # noqa: BLE001  # raised again, with the name of the parameter
        return _input_digest(flow, call)


def _input_digest(flow: Flow[Any, Any], value: Any) -> bytes:
    entry = entry_of(flow)
    parameters = getattr(entry.body, "parameters", None)
    if type(value) is ExternalInput:
        value = value.value
    bound = _bound(parameters, value) if isinstance(parameters, Parameters) else None
    if bound is None:
        return _value_digest(value)
    assert parameters is not None
    named, rest = bound
    defaults = _parameter_defaults(entry)
    contents = {}
    for name, item in named.items():
        default = defaults.get(name)
        if default is None or default.opaque is not item:
            content = _checked(f"parameter {name!r}", item)
            if default is None or not default.matches(item, content):
                contents[name] = content
    in_order = [
        contents.pop(name)
        for at, name in enumerate(parameters.positional)
        if name in contents and (at == 0 or name in parameters.required)
    ]
    more = [_checked(f"parameter '*{parameters.rest}'", item) for item in rest]
    return digest_of(_call([*in_order, *more], dict(sorted(contents.items()))))


def _has_one_parameter(flow: Flow[Any, Any]) -> bool:
    parameters = getattr(flow.body, "parameters", None)
    return isinstance(parameters, Parameters) and parameters.shape == "one"


def _arity(flow: Flow[Any, Any]) -> int:
    """Return the number of a flow's parameters if all are required and positional, or else -1."""
    count: int | None = flow.__dict__.get(_ARITY)
    if count is None:
        entry = entry_of(flow)
        found = getattr(entry.body, "parameters", None)
        count = -1
        if isinstance(found, Parameters) and found.required == set(found.positional):
            has_defaults = not found.required.isdisjoint(_parameter_defaults(entry))
            count = -1 if has_defaults else len(found.positional)
        flow.__dict__[_ARITY] = count
    return count


def _bound(parameters: Parameters, value: Any) -> tuple[dict[str, Any], tuple[Any, ...]] | None:
    """Return the arguments by name, and those for `*args`. Returns None if the input does not match
    the parameters.
    """
    try:
        call = bind_input("", parameters, value)
    except FlowInputError:
        return None
    named = dict(zip(parameters.positional, call.args, strict=False))
    rest = call.args[len(named) :]
    if (rest and not parameters.takes_rest) or not named.keys().isdisjoint(call.kwargs):
        return None
    named |= {name: item for name, item in call.kwargs.items() if name not in parameters.resources}
    return (named, rest) if parameters.required <= named.keys() else None


def _call(in_order: list[Any], by_name: dict[str, Any]) -> Any:
    """Return the content of arguments. That of a single one is its own."""
    return in_order[0] if len(in_order) == 1 and not by_name else tagged("call", in_order, by_name)


def _checked(what: str, value: Any) -> Any:
    try:
        return _content(value, _DEPTH_MAX)
    except CodecError as error:
        raise CodecError(f"{what}: {error}") from error.__cause__
    except Exception as error:  # properties and iterators of a value may raise anything
        raise CodecError(f"{what}: reading it raised {error!r:.200}") from error


# --- defaults ---

_NOTHING = object()


class _Default:
    """The default of a field or parameter. `opaque` is the value if it has no content."""

    def __init__(self, value: Any = _NOTHING, *, empty_of: type | None = None) -> None:
        self.opaque = self._content = self._named_content = _NOTHING
        self._empty_of = empty_of  # a class whose value is the default if all its fields are
        if value is not _NOTHING:
            try:
                self._content = Context().run(_checked, "", value)  # it is no job's history
                self._named_content = _with_names(partial(_checked, ""), value)
            except CodecError:
                self.opaque = value

    def matches(self, value: Any, content: Any) -> bool:
        """Return whether a value with this content is the default."""
        if self._empty_of is not None:
            return type(value) is self._empty_of and content == _of_class(self._empty_of, {})
        own = self._named_content if _has_names.get() else self._content
        if [content] != [own]:  # in lists, where NaN equals itself
            return False
        return content is own or packed(content) == packed(own)


def _factory_default(factory: Any) -> _Default | None:
    """Return the default that a factory makes, or None if it may differ from call to call."""
    factory = get_origin(factory) or factory
    if isinstance(factory, type) and _is_record(factory):
        return _Default(empty_of=factory)
    try:
        return _Default(factory()) if _is_constant(factory) else None
    except Exception:  # noqa: BLE001  # for example, it needs arguments
        return None


def _is_constant(factory: Any) -> bool:
    """Return whether a factory only builds containers. It is not called to find out: `date.today`
    would pass such a test, and a counter would advance.
    """
    if isinstance(factory, partial):
        return _is_constant(factory.func)
    if type(factory) is not FunctionType:
        is_copy = getattr(factory, "__name__", "") == "copy"
        return factory in _CONSTANT_CLASSES or (is_copy and _is_container(factory.__self__))
    if factory.__closure__:
        return False
    names = vars(builtins) | factory.__globals__
    used = [names.get(name) for name in names_in(factory.__code__) if name != "copy"]
    return all(_is_container(each) or each in _CONSTANT_CLASSES for each in used)


def _is_container(value: Any) -> bool:
    return type(value) in (list, tuple, dict, set, frozenset)


def _model_default(info: Any) -> _Default | None:
    if info.default_factory is not None:
        return _factory_default(info.default_factory)
    return None if info.is_required() else _Default(info.default)


def _parameter_defaults(flow: Flow[Any, Any]) -> dict[str, _Default | None]:
    defaults: dict[str, _Default | None] | None = flow.__dict__.get(_DEFAULTS)
    if defaults is None:
        assert isinstance(flow.body, FunctionBody)
        contract = flow.body.contract
        defaults = {name: _Default(value) for name, value in contract.defaults.items()}
        defaults |= {name: _model_default(f) for name, f in contract.field_defaults.items()}
        flow.__dict__[_DEFAULTS] = defaults
    return defaults


def _is_model(cls: type) -> bool:
    return issubclass(cls, getattr(sys.modules.get("pydantic"), "BaseModel", ()))


def _is_record(cls: type) -> bool:
    is_named_tuple = issubclass(cls, tuple) and hasattr(cls, "_field_defaults")
    return is_named_tuple or dataclasses.is_dataclass(cls) or _is_model(cls)


@lru_cache(1024)
def _fields_of(cls: Any) -> list[tuple[str, _Default | None]]:
    """Return the fields of a class with their defaults, sorted by name."""
    return sorted(_fields_in(cls), key=lambda field: field[0])


def _fields_in(cls: Any) -> Iterator[tuple[str, _Default | None]]:
    if _is_model(cls):
        yield from ((name, _model_default(info)) for name, info in cls.model_fields.items())
    elif not dataclasses.is_dataclass(cls):
        given = cls._field_defaults
        yield from (
            (name, _Default(given[name]) if name in given else None) for name in cls._fields
        )
    else:
        for field in dataclasses.fields(cls):
            if field.init or field.compare:
                yield field.name, _dataclass_default(field)


def _dataclass_default(field: dataclasses.Field[Any]) -> _Default | None:
    if field.default_factory is not dataclasses.MISSING:
        return _factory_default(field.default_factory)
    if type(field.default).__name__ == "FieldInfo":
        return _model_default(field.default)
    return None if field.default is dataclasses.MISSING else _Default(field.default)


# --- contents ---


def _content(value: Any, depth_left: int) -> Any:
    cls: type = type(value)
    if cls in _EXACT:
        return value
    if depth_left <= 0:
        raise CodecError(f"it contains itself, or has more than {_DEPTH_MAX} levels")
    content = _reducer_for(cls)(value, depth_left - 1)
    if cls in _of_unions.get():
        return tagged("class", cls.__name__, content)
    return _of_class(cls, _with_given(value, content, depth_left)) if _has_names.get() else content


def _with_given(value: Any, content: Any, depth_left: int) -> Any:
    """Return a content with what a store keeps of an object besides its fields or its message."""
    given = record_of(value.__class__).given_attributes(value) if _is_record(type(value)) else {}
    if isinstance(value, BaseException):
        own = vars(value) | {"args": value.args}
        given = {n: own[n] for n in own if not n.startswith(("__", "_holon")) and is_data(own[n])}
        given["exceptions"] = value.exceptions if isinstance(value, BaseExceptionGroup) else ()
    return tagged("with", content, _mapping(given, depth_left - 1)) if given else content


def _float(value: Any, depth_left: int) -> float:
    return math.nan if math.isnan(value) else float(value)  # CPUs differ in the sign of NaN


def _bytes(value: Any, depth_left: int) -> Any:
    view = memoryview(value)
    if view.nbytes <= _INLINE_BYTES_MAX:
        return view.tobytes()
    return tagged("bytes", hash_of(view if view.c_contiguous else view.tobytes()))


def _sequence(value: Any, depth_left: int) -> list[Any]:
    items = value if type(value) is list else list(value)
    kinds = set(map(type, items))
    if kinds <= _EXACT or (kinds == {float} and not math.isnan(sum(items))):
        return items.copy()
    return [item if type(item) in _EXACT else _content(item, depth_left) for item in items]


def _list(value: Any, depth_left: int) -> Any:
    """Return the content of a sequence, which is packed already if it is a job's history."""
    if len(value) < ITEMS_MIN or (histories := _histories.get()) is None:
        return _sequence(value, depth_left)
    items = value if type(value) is list else list(value)
    if len(items) < ITEMS_MIN or type(items[-1]) in _PLAIN:
        return _sequence(items, depth_left)
    token = _histories.set(None)  # lists within the items belong to this one
    try:
        reader = ItemReader(lambda some: packed_items(_sequence(some, depth_left)), _attributes)
        pieces = histories.pieces_of(items, depth_left, reader)
    finally:
        _histories.reset(token)
    return _sequence(items, depth_left) if pieces is None else PackedList(len(items), pieces)


def _attributes(value: Any) -> tuple[str, ...] | None:
    """Return the attributes that the content of a record is made of, or None for other values."""
    cls: type = type(value)
    reducer = _reducer_for(cls)
    if reducer is not _record and reducer is not _model:
        return None
    names = tuple(name for name, _ in _fields_of(cls))
    has_extra = reducer is _model and value.model_extra is not None
    return (*names, "__pydantic_extra__") if has_extra else names


def _set(value: Any, depth_left: int) -> list[Any]:
    items = _sequence(value, depth_left)
    is_sortable = set(map(type, items)) in ({str}, {int})
    return tagged("set", sorted(items) if is_sortable else sorted(items, key=packed))


def _mapping(value: Any, depth_left: int) -> Any:
    keys = _sequence(value.keys(), depth_left)
    items = _sequence(value.values(), depth_left)
    pairs = list(zip(keys, items, strict=True))
    if _TEXT.issuperset(map(type, keys)) and len(set(keys)) == len(keys):
        return dict(sorted(pairs))
    return tagged("map", sorted(map(packed, pairs)))


def _record(value: Any, depth_left: int) -> Any:
    cls: type = type(value)
    contents = {}
    for name, default in _fields_of(cls):
        item = getattr(value, name)
        if default is None or default.opaque is not item:
            content = _content(item, depth_left)
            if default is None or not default.matches(item, content):
                contents[name] = content
    return contents


def _model(value: Any, depth_left: int) -> Any:
    if value.__pydantic_root_model__:
        return _content(value.root, depth_left)
    contents = _record(value, depth_left)
    extra = value.model_extra
    return dict(sorted((contents | _mapping(extra, depth_left)).items())) if extra else contents


def _member(value: Enum, depth_left: int) -> Any:
    """A member counts by its string value, or else its name: the numbers of `auto()` may
    change.
    """
    if isinstance(value, Flag) or type(value.value) is str:
        return value.value
    return tagged("member", value.name)


def _named(value: Any, depth_left: int) -> Any:
    if isinstance(value, Flow):
        return tagged("name", value.meta.name)
    return tagged("name", getattr(value, "__name__", None) or type(value).__name__)


def _arguments(value: CallArguments, depth_left: int) -> Any:
    return _call(_sequence(value.args, depth_left), _mapping(value.kwargs, depth_left))


def _array(value: Any, depth_left: int) -> Any:
    numpy = sys.modules["numpy"]
    dtype = value.dtype
    shape = list(value.shape)
    if dtype.names:
        return tagged(
            "array", shape, _mapping({name: value[name] for name in dtype.names}, depth_left)
        )
    if dtype.kind not in "biufcmM" or hasattr(value, "mask") or dtype.char in "gG":
        return tagged("array", shape, _content(value.tolist(), depth_left))
    if dtype.kind == "f" and (missing := numpy.isnan(value)).any():
        value = numpy.where(missing, dtype.type("nan"), value)
    flat = numpy.ascontiguousarray(value, dtype.newbyteorder("<")).reshape(-1)
    return tagged("array", shape, flat.dtype.str, hash_of(flat.view("u1")))


def _scalar(value: Any, depth_left: int) -> Any:
    if value.dtype.kind in "mM":
        return _array(sys.modules["numpy"].asarray(value), depth_left)
    return (
        _float(value, depth_left) if value.dtype.kind == "f" else _content(value.item(), depth_left)
    )


def _column(value: Any, depth_left: int) -> Any:
    """Return the content of a column, which does not depend on its chunks or its memory layout."""
    dtype = getattr(value, "dtype", None)
    if type(dtype).__module__.startswith("numpy") and getattr(dtype, "kind", "O") != "O":
        return _array(value.to_numpy(), depth_left)
    method = next(name for name in ("to_pylist", "to_list", "tolist") if hasattr(value, name))
    return digest_of(_sequence(getattr(value, method)(), depth_left))


def _table(value: Any, depth_left: int) -> Any:
    if hasattr(type(value), "iloc"):
        named = value.items() if value.ndim == 2 else [(value.name, value)]
        columns = [(list(value.index.names), value.index), *named]
    elif hasattr(type(value), "column_names"):
        columns = list(zip(value.column_names, value.columns, strict=True))
    elif hasattr(type(value), "get_columns"):
        columns = [(column.name, column) for column in value.get_columns()]
    else:
        columns = [(getattr(value, "name", None), value)]
    return tagged(
        "table", [[_content(n, depth_left), _column(each, depth_left)] for n, each in columns]
    )


def _as(name: str, read: Callable[[Any], Any]) -> Reducer:
    return lambda value, depth_left: tagged(name, _content(read(value), depth_left))


_REDUCERS: tuple[tuple[Any, Reducer], ...] = (
    (str, lambda value, depth_left: str.__str__(value)),
    (int, lambda value, depth_left: int(value)),
    (float, _float),
    (bytes | bytearray | memoryview, _bytes),
    (list | tuple | deque | ValuesView, _list),
    (Mapping, _mapping),
    (AbstractSet, _set),
    (SimpleNamespace, lambda value, depth_left: _mapping(vars(value), depth_left)),
    (dt.date | dt.time, _as("time", lambda value: value.isoformat())),
    (dt.timedelta, _as("timedelta", lambda value: [value.days, value.seconds, value.microseconds])),
    (UUID, _as("uuid", str)),
    (Decimal, _as("decimal", str)),
    (PurePath, _as("path", PurePath.as_posix)),
    (re.Pattern, _as("pattern", lambda value: [value.pattern, value.flags])),
    (partial, _as("partial", lambda value: [value.func, value.args, value.keywords])),
    (CallArguments, _arguments),
    (NoInput, lambda value, depth_left: _call([], {})),
    (ExternalInput, lambda value, depth_left: _content(value.value, depth_left)),
)


@lru_cache(1024)
def _reducer_for(cls: type) -> Reducer:
    if issubclass(cls, BaseException):
        return _as("error", _message)
    if issubclass(cls, Flow | type):
        return _named
    if issubclass(cls, Enum):
        return _member
    if _is_record(cls):
        return _model if _is_model(cls) else _record
    usual = (reducer for base, reducer in _REDUCERS if issubclass(cls, base))
    return next(usual, None) or _library_reducer(cls) or _other


def _message(error: BaseException) -> bytes:
    return error_text(error)[:_MESSAGE_CHARS].encode("utf-8", "backslashreplace")


def _library_reducer(cls: type) -> Reducer | None:
    numpy = sys.modules.get("numpy")
    if numpy is not None and issubclass(cls, numpy.ndarray | numpy.generic):
        return _array if issubclass(cls, numpy.ndarray) else _scalar
    package = cls.__module__.partition(".")[0]
    if package in ("pandas", "polars", "pyarrow"):
        if any(hasattr(cls, name) for name in ("iloc", "get_columns", "to_pylist", "to_list")):
            return _table
        if hasattr(cls, "tolist"):
            return _column
        if hasattr(cls, "as_py"):
            return lambda value, depth_left: _content(value.as_py(), depth_left)
    if package == "pydantic" and hasattr(cls, "get_secret_value"):
        return _as("secret", lambda value: value.get_secret_value())
    shape = adapter_for(cls)
    return None if shape is None else _as(shape.name, shape.read)


def _other(value: Any, depth_left: int) -> Any:
    if isroutine(value):
        return _named(value, depth_left)
    if _has_names.get() and hasattr(value, "__dict__") and not isinstance(value, Iterator | Random):
        return _mapping({n: each for n, each in vars(value).items() if n[:1] != "_"}, depth_left)
    name = f"{type(value).__module__}.{type(value).__qualname__}".removeprefix("builtins.")
    remedy = "pass data instead, and give a step its clients with needs()"
    if isinstance(value, Iterator):
        remedy = "convert it with list()"
    raise CodecError(f"a {name} has no content that replay could recognize: {remedy}")
