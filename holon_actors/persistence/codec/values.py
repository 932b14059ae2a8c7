"""Converts the inputs, results and events of durable jobs to the bytes in a store, and back.

A stored value has a header of two bytes, the number of the format and some flags. The rest is
written by `holon_transports.codec.stored`. Stored bytes never cause an import of a user's module.

There is a `load_...` function for each kind of reader. They differ in what happens if the class of
a stored object is unknown here, or has changed. Each passes a mode such as "all" or "known" to
`_load`. The modes are explained at `Classes`, in the codec.

A value is *old* if release 0.14.0 or an earlier one has stored it. It is read as that release read
it. A reader *by name* has not named the class of its actor, or the flow of its job.

A class is *allowed* once a type hint has named it, and only then may its instances be stored. A
*digest* is a hash of a value, by which a repeated submit is recognized.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any, NamedTuple, cast

from holon_transports import CodecError
from holon_transports.codec.classes.changes import LOGGED, MESSAGE, RECORD, REPLY, Reading
from holon_transports.codec.classes.plain_fields import use_own_names
from holon_transports.codec.django_values import without_django_values
from holon_transports.codec.registry import allowed_classes
from holon_transports.codec.stored import (
    Carried,
    Classes,
    Extensions,
    class_count,
    class_names,
    decode,
    decode_carrying,
    encode,
    extension,
    find_classes,
    has_only_plain_classes,
    is_classless,
    struct_name,
)
from holon_transports.errors import ClassChanged, UnknownClass

from holon_actors.actors.kernel.address import KEYED_PREFIX
from holon_actors.actors.kernel.ref import ActorRef, WrappedRef, ordinary
from holon_actors.flows import Err, Flow, FlowInputError
from holon_actors.flows.inputs import (
    NO_INPUT,
    Args,
    CallArguments,
    NamedInput,
    NoInput,
    without_flow,
)
from holon_actors.flows.signatures.json_input import InputTypes
from holon_actors.flows.signatures.plain_input import plain_input
from holon_actors.flows.signatures.schema import ExternalInput, coerce_input, invalid_input
from holon_actors.flows.signatures.text_input import read_named_texts
from holon_actors.persistence.codec.digests import input_digest, union_digest, value_digest
from holon_actors.persistence.codec.packing import DIGEST_SIZE
from holon_actors.persistence.codec.stored_errors import (
    FORMAT,
    check_format,
    dump_error,
    error_text,
    load_error,
)
from holon_actors.persistence.codec.unions import classes_in_unions, parameter_hints
from holon_actors.serving.catalog import allow_classes, allow_hinted_classes
from holon_actors.typed_values.hint_checks import adapter_of, check_of, has_secrets, runs_own_code
from holon_actors.typed_values.json_fitting import MISFIT, Fitting
from holon_actors.typed_values.json_values import (
    ContentError,
    exact_json,
    exact_value,
    is_exact,
    without_marks,
)
from holon_actors.typed_values.json_walker import json_walker
from holon_actors.typed_values.to_json import dump_json, in_order, plain
from holon_actors.util.values.hidden_fields import Audience
from holon_actors.util.wire_names import wire_named

VALUE_BYTES_MAX = 16 * 1024 * 1024

_HEADER_SIZE = 2
_FLAGS_AT = 1  # the position of the flags in the header
# The flags:
_VALIDATED = 1  # The value is a job's input, which the flow's hints have accepted.
_EXACT_JSON = 2  # The value is JSON text, because it has more digits than a float, or has bytes.
# The caller has passed no input. The value is an empty call, for releases that lack this flag.
_NO_INPUT = 4
# The value has classes, and is not old.
_NEW = 8

_OLD_READINGS = {new: new._replace(is_old=True) for new in (LOGGED, MESSAGE, RECORD, REPLY)}

# This prefix marks the last digest of an input as the result of `union_digest`.
_OF_UNIONS = b"unions/1"


@wire_named("holon.ValueTooLarge")
class ValueTooLarge(CodecError):
    """A value is too large for a store. Write it to a file or an object store, and pass its
    name.
    """


def allow_flow(flow: Flow[Any, Any]) -> None:
    """Allow the classes that the hints of a flow and its parts name. Cheap when it is repeated."""
    allow_hinted_classes(flow, owners=True)


def allow_type(hint: Any) -> None:
    """Allow the classes that a type hint names, directly or through their fields."""
    allow_classes(_cached(_classes_in, hint))


def _classes_in(hint: Any) -> list[type]:
    return allowed_classes([hint])


def _cached(make: Callable[[Any], Any], hint: Any) -> Any:
    """Return `make(hint)`, which runs only once for a hint that can be hashed."""
    try:
        hash(hint)
    except TypeError:
        return make(hint)
    return _call_once(make, hint)


@lru_cache(1024)
def _call_once(make: Callable[[Any], Any], hint: Any) -> Any:
    return make(hint)


def _error_of(outcome: Err) -> bytes:
    error: object = outcome.error
    if not isinstance(error, BaseException):
        raise CodecError(f"an Err must contain an exception, not a {type(error).__name__}")
    return dump_error(error)


def _arguments_of(call: CallArguments) -> list[Any]:
    return [list(call.args), dict(call.kwargs)]


def _call_from(parts: list[Any]) -> CallArguments:
    args, kwargs = parts
    return CallArguments(tuple(args), kwargs)


def _plain_arguments(parts: list[Any]) -> Any:
    """Return stored positional and named arguments as plain data, or `{}` if there are none."""
    return without_flow(CallArguments(*parts)) if any(parts) else {}


def _address_of(ref: ActorRef[Any] | WrappedRef) -> str:
    """Return the address of a stored actor's key. Any other reference raises `CodecError`, as it
    needs an actor system, which a later reader may not have.
    """
    ref = ordinary(ref)
    if ref._is_storable:
        return str(ref.address)
    if ref.address.path.startswith(KEYED_PREFIX):
        advice = "store its key, and call system.cluster.ref(cls, key) where you need it"
    else:
        advice = "it ends with its actor; store str(ref.address), and call system.ref(address)"
    raise CodecError(f"the reference to {ref.address} cannot be stored: {advice}")


def _ref_from(address: str) -> ActorRef[Any]:
    # Imported here, as most programs with a store have no keyed actors.
    from holon_actors.actors.keyed.stored_ref import UnboundRef  # noqa: PLC0415

    return UnboundRef.parse(address)


class _OwnType(NamedTuple):
    """One of Holon's classes, and how it is stored."""

    cls: type
    stored_name: str
    to_stored: Callable[[Any], Any]
    from_stored: Callable[[Any], Any]
    plain_from_stored: Callable[[Any], Any]  # Returns the form for display.


_OWN_TYPES = (
    _OwnType(
        Err,
        "Err",
        to_stored=_error_of,
        from_stored=lambda data: Err(load_error(data)),
        plain_from_stored=lambda data: {"error": error_text(data)},
    ),
    _OwnType(BaseException, "error", dump_error, load_error, error_text),
    _OwnType(CallArguments, "arguments", _arguments_of, _call_from, _plain_arguments),
    _OwnType(cast("type", ActorRef | WrappedRef), "ref", _address_of, _ref_from, str),
    _OwnType(NamedInput, "named", dict, NamedInput, dict),
    _OwnType(
        ExternalInput,
        "external",
        to_stored=lambda external: external.value,
        from_stored=ExternalInput,
        plain_from_stored=lambda value: value,
    ),
)
# Reads Holon's own classes back as they were.
_TYPED = Extensions(
    *(extension(own.cls, own.stored_name, own.to_stored, own.from_stored) for own in _OWN_TYPES)
)
# Reads them in their form for display.
_PLAIN = Extensions(
    *(
        extension(own.cls, own.stored_name, own.to_stored, own.plain_from_stored)
        for own in _OWN_TYPES
    )
)


def dump(value: object, *, any_class: bool = False) -> bytes:
    """Return the bytes of a value. `any_class` is for a value that its reader validates, such as an
    event: its classes need not be allowed here.

    Raises:
        CodecError: the value cannot be serialized.
        ValueTooLarge: it takes more than 16 MB.
    """
    return _dump(value, 0, any_class)


def dump_command(
    value: object, *, any_class: bool = False, carried: Carried | None = None
) -> bytes:
    """Like `dump`, for a message, a job's event or a part of a state. It also stores the classes'
    defaults, so that a reader without one of their fields can tell whether that was set.
    """
    return _dump(value, 0, any_class, with_defaults=True, carried=carried)


def dump_for_callers(value: object, *, any_class: bool = False) -> bytes:
    """Like `dump`, for the result or output of a job. A field of a model may hold a subclass of the
    class that it declares, and a caller gets only the declared fields of that. If there is room,
    this reduced form is stored too, for a reader that lacks the classes.
    """
    try:
        return _dump(value, 0, any_class, for_callers=True)
    except ValueTooLarge:
        return _dump(value, 0, any_class)


def dump_input(value: object, *, validated: bool) -> bytes:
    """Return the bytes of a job's input. It is `validated` if `coerce_input` has returned it.
    Raises as `dump` does.
    """
    flags = _VALIDATED if validated else 0
    if value is NO_INPUT:
        value = CallArguments((), {})
        flags |= _NO_INPUT
    elif type(value) is Args:
        value = CallArguments(value.args, value.kwargs)
    return _dump(value, flags, any_class=not validated, with_defaults=True)


def is_validated(data: bytes) -> bool:
    """Return whether a job's input was stored after its flow had validated it."""
    return len(data) >= _HEADER_SIZE and bool(data[_FLAGS_AT] & _VALIDATED)


def _dump(
    value: object,
    flags: int,
    any_class: bool,
    *,
    for_callers: bool = False,
    with_defaults: bool = False,
    carried: Carried | None = None,
) -> bytes:
    """Return the header and the bytes of a value. JSON data that the codec cannot encode is stored
    as its text, with the flag `_EXACT_JSON`.
    """
    size_max = VALUE_BYTES_MAX - _HEADER_SIZE
    try:
        data = encode(
            value,
            _TYPED,
            size_max,
            any_class=any_class,
            for_callers=for_callers,
            with_defaults=with_defaults,
            carried=carried,
        )
    except CodecError:
        text = _as_exact_json(value)
        if text is None:
            raise
        return _dump(text, flags | _EXACT_JSON, any_class)
    if data is None:
        raise ValueTooLarge(
            "the value is larger than 16 MB: put it in a file or an object store, and pass its name"
        )
    return bytes((FORMAT, flags if is_classless(data) else flags | _NEW)) + data


def _as_exact_json(value: object) -> str | None:
    """Return the text of a value that `exact_value` has read, or None for any other value."""
    with suppress(TypeError, ValueError, RecursionError):
        if is_exact(value):
            text = exact_json(value)
            if exact_value(text) == value:
                return text
    return None


def _load(
    data: bytes,
    classes: Classes,
    reading: Reading = RECORD,
    *,
    exact: bool = False,
    audience: Audience | None = None,
) -> Any:
    """Return a stored value. With `exact`, a value that was stored as JSON text keeps its
    `JsonFloat`s and its marked bytes (see `json_values`), which validation converts.
    """
    check_format(data)
    if data[_FLAGS_AT] & _NO_INPUT:
        return None
    extensions = _PLAIN if classes == "text" else _TYPED
    value = decode(data[_HEADER_SIZE:], extensions, classes, audience, _adapt_to_age(data, reading))
    if not data[_FLAGS_AT] & _EXACT_JSON:
        return value
    return exact_value(value) if exact else without_marks(exact_value(value))


def is_old(data: bytes) -> bool:
    """Return whether a value with classes is read as release 0.14.0 read it."""
    return not data[_FLAGS_AT] & _NEW


def _adapt_to_age(data: bytes, reading: Reading) -> Reading:
    return reading if data[_FLAGS_AT] & _NEW else _OLD_READINGS[reading]


def load(data: bytes) -> Any:
    """Return a stored value.

    Raises:
        CodecError: a class is unknown or has changed too much, or the format is newer.
    """
    return _load(data, "all")


def load_exact(data: bytes) -> Any:
    """Return a stored value as `load` does, but raise `CodecError` rather than drop a field."""
    return _load(data, "exact", REPLY)


def load_carrying(data: bytes, carried: Carried) -> Any:
    """Return a part of a state, and note in `carried` the stored fields that its classes lack."""
    check_format(data)
    return decode_carrying(data[_HEADER_SIZE:], _TYPED, carried, _adapt_to_age(data, REPLY))


def load_message(data: bytes) -> Any:
    """Return a stored message. It is read as a command, and otherwise as by `load`."""
    return _load(data, "all", MESSAGE)


def load_reply(data: bytes, *, by_name: bool) -> Any:
    """Return a stored reply or result. Only a reader `by_name` gets a dict for an object."""
    check_format(data)
    return load_for_caller(data) if by_name or is_old(data) else load(data)


class PlainEvent(dict[str, Any]):
    """The fields of an event that is read without its class. `kind` is the name of that class."""

    __holon_sent_as__ = dict  # A gateway passes it on.
    kind = ""

    def __repr__(self) -> str:
        return f"{self.kind}{super().__repr__()}"


def load_event(data: bytes, number: int, *, by_name: bool) -> Any:
    """Like `load_reply`. A dict in place of the event says its kind, and so does an error."""
    check_format(data)
    try:
        if is_old(data):  # A field that may have been renamed gives a dict.
            event = _load(data, "known", REPLY, audience="caller")
        else:
            event = load_reply(data, by_name=by_name)
    except CodecError as error:
        kind = _find_kind(data)
        subject = f"event {number}" if kind is None else f"event {number}, a {kind},"
        raise CodecError(f"{subject} cannot be read: {error}") from error
    kind = _find_kind(data) if type(event) is dict else None
    if kind is not None:
        event = PlainEvent(event)
        event.kind = kind
    return event


def _find_kind(data: bytes) -> str | None:
    """Return the name of a stored object's class, without its module."""
    name = struct_name(data[_HEADER_SIZE:]) if has_classes(data) else None
    return None if name is None else name.rpartition(".")[2]


def check_job_event(data: bytes) -> None:
    """Raise `ClassChanged` if a job would be refused an event that it has not read yet."""
    _load(data, "known", LOGGED)


def find_stored_classes(data: bytes) -> list[type]:
    """Return the classes of the objects in a stored value. Raises `UnknownClass`."""
    return find_classes(data[_HEADER_SIZE:])


def has_classes(data: bytes) -> bool:
    """Return whether a stored value has an instance of a class that is not built in."""
    # The first two bytes after the header are enough to tell.
    return not is_classless(data[_HEADER_SIZE : _HEADER_SIZE + 2])


def loads_plainly(data: bytes) -> bool:
    """Return whether loading a value only sets fields, and runs no code of the user's classes."""
    if not has_classes(data):
        return True
    return has_only_plain_classes(data[_HEADER_SIZE:], ("arguments", "named"))


def is_stored_as_validated(data: bytes) -> bool:
    """Return whether the bytes of a job's input hold just the value that validation returned."""
    return data[:_HEADER_SIZE] == bytes((FORMAT, _VALIDATED))


def classes_defined(data: bytes) -> int:
    """Return the number of different classes in a stored value. Raises `CodecError`."""
    return class_count(data[_HEADER_SIZE:])


def load_untyped(data: bytes) -> Any:
    """Return a stored value with a dict of its stored fields for each of the user's objects. Dates,
    bytes and the like keep their types. Raises `CodecError`.
    """
    return _load(data, "none")


def load_plain(data: bytes, *, allow_nan: bool = False, audience: Audience | None = None) -> Any:
    """Return a stored value as JSON data. A part that has no JSON form becomes a short string. NaN
    and the infinities become None, unless `allow_nan` is true. A value that leaves the process
    needs an `audience`.
    """
    walk = _walk_keeping_nan if allow_nan else _walk
    return walk(_load(data, "text", audience=audience))


def load_for_caller(data: bytes) -> Any:
    """Return a stored value for a server to encode. An object whose class is unknown here is a dict
    without what that class hides. Raises `CodecError`.
    """
    return _load(data, "known", audience="caller")


def load_for_operator(data: bytes) -> Any:
    """Return a stored value as JSON data for the dashboard and commands. Raises `CodecError`."""
    return load_plain(data, allow_nan=True, audience="operator")


def _json_other(value: Any) -> Any:
    if type(value) is set or type(value) is frozenset:
        return in_order(value)
    if isinstance(value, str):
        return str(value)
    try:
        return plain(value)
    except Exception:  # noqa: BLE001 - a library's value may raise anything
        return repr(value)[:200]


def _json_key(key: Any) -> str:
    converted = _walk(key)
    return converted if isinstance(converted, str) else dump_json(converted)


_walk = json_walker(convert_other=_json_other, convert_key=_json_key)
_walk_keeping_nan = json_walker(convert_other=_json_other, convert_key=_json_key, keep_nan=True)


def load_as(data: bytes, hint: Any) -> Any:
    """Return a stored value, validated and converted for a type hint. JSON is converted to classes
    and dates, but nothing else is converted to a bool, and no bool or string to a number.

    Raises:
        ValueError: the value is not valid for the hint, or is a `CodecError`.
    """
    if hint is Any or hint is object:
        return _load(data, "known")
    allow_type(hint)
    validator: _Validator = _cached(_Validator, hint)
    value = _load(data, "checked", LOGGED, exact=True)
    if type(value) is hint:
        return value
    validator.check_scalars(data)
    try:
        return validator.convert(_prepare_dicts(hint, value, data))
    except ValueError:  # The sender may have had another class with the same fields.
        return validator.convert(_prepare_dicts(hint, _load(data, "none", exact=True), data))


def _prepare_dicts(hint: Any, value: Any, data: bytes) -> Any:
    """Return a loaded value whose dicts, which may stand for objects, are ready for validation."""
    if not has_classes(data):
        return value
    rename = partial(use_own_names, hint=hint, is_checked=is_validated(data) and not is_old(data))
    if type(value) is CallArguments:
        named = {name: rename(argument) for name, argument in value.kwargs.items()}
        return CallArguments(tuple(map(rename, value.args)), named)
    return rename(value)


class _Validator:
    """The checks of one type hint."""

    def __init__(self, hint: Any) -> None:
        self._adapter = adapter_of(hint, any_class=True)
        self._check = check_of(hint, keep_undeclared=True)
        self._has_secrets = has_secrets(hint)

    def convert(self, value: Any) -> Any:
        """Return the value as the hint has it. Raises `ValueError`."""
        try:
            fitted = MISFIT
            if self._adapter is not None:
                fitted = Fitting().fit(self._adapter.core_schema, value)
            if fitted is MISFIT:
                fitted = without_marks(value)
            return self._check(fitted)
        except ValueError as error:
            raise ValueError(invalid_input("", "", error).reason) from error
        except Exception as error:  # A validator or a constructor may raise anything.
            raise ValueError(f"{type(error).__name__}: {error}"[:200]) from error

    def check_scalars(self, data: bytes) -> None:
        """Raise `ValueError` if a bool or a number is expected where the value has another type."""
        if self._adapter is None:
            return
        try:
            self._adapter.validate_json(dump_json(load_plain(data)), strict=True)
        except Exception as error:  # `convert` reports all other problems.
            list_problems: Any = getattr(error, "errors", None)
            problems = list_problems() if callable(list_problems) else ()
            for problem in filter(_is_wrong_scalar, problems):
                where = "".join(f"[{step!r}]" for step in problem["loc"])
                reason = f"{where} {problem['msg']}".lstrip()
                if self._has_secrets:
                    raise ValueError(reason) from None
                raise ValueError(f"{reason}, got {problem['input']!r:.80}") from error


# By pydantic's type of error: the types that its lax mode would convert, and `load_as` must not.
_WRONG_SCALARS = {
    "bool_type": (str, int, float),
    "int_type": (str, bool),
    "float_type": (str, bool),
}


def _is_wrong_scalar(problem: dict[str, Any]) -> bool:
    """Return whether one of pydantic's errors is about a conversion in `_WRONG_SCALARS`."""
    if "[key]" in problem["loc"]:  # JSON has only strings as keys.
        return False
    return type(problem["input"]) in _WRONG_SCALARS.get(problem["type"], ())


def load_input(data: bytes, flow: Flow[Any, Any]) -> Any:
    """Return a job's stored input, ready for `flow.apply`. It is validated unless it was before.

    Raises:
        FlowInputError: the input is not valid for the flow.
        CodecError: it cannot be decoded.
    """
    allow_flow(flow)
    check_format(data)
    if data[_FLAGS_AT] & _NO_INPUT:
        return coerce_input(flow, NO_INPUT)
    if not data[_FLAGS_AT] & _VALIDATED:
        return _validated(data, flow)
    try:
        return _load(data, "all", LOGGED)
    except CodecError as error:
        if isinstance(error, ClassChanged | UnknownClass) and not is_old(data):
            raise
        with suppress(FlowInputError):  # The submitter may have had other classes.
            return _validated(data, flow)
        raise


def load_instance(data: bytes, flow: Flow[Any, Any], cls: type) -> Any:
    """Return what `load_input` does for an input that is not validated yet, if it is exactly a
    `cls`. Raises `CodecError` for any other input, without validating it.
    """
    allow_flow(flow)
    value = _load(data, "given", LOGGED, exact=True)
    if type(value) is not cls:
        raise CodecError(f"the input is not a {cls.__qualname__}")
    return _coerced(flow, value)


def load_as_given(data: bytes) -> Any:
    """Return a job's stored input in the form in which it can be submitted. It has the classes
    that this process knows, and is plain data otherwise.
    """
    try:
        value = load_as(data, Any)
    except CodecError:
        return load_plain(data, allow_nan=True)
    if type(value) is ExternalInput:
        value = value.value
    if type(value) is CallArguments:
        return _plain_arguments(_arguments_of(value))
    return dict(value) if type(value) is NamedInput else value


def _validated(data: bytes, flow: Flow[Any, Any]) -> Any:
    """Validate a stored input: with its classes, or else as plain data."""
    hints = parameter_hints(flow) if has_classes(data) else []
    with suppress(FlowInputError):
        return _coerced(flow, _prepare_dicts(hints, _load(data, "given", LOGGED, exact=True), data))
    return _coerced(flow, _prepare_dicts(hints, _load(data, "none", exact=True), data))


def _coerced(flow: Flow[Any, Any], value: Any) -> Any:
    """Convert a loaded input to the types of a flow, and validate it. Raises `FlowInputError`."""
    # `holon submit NAME` stores its arguments as texts.
    if type(value) is ExternalInput and type(value.value) is NamedInput:
        return coerce_input(flow, read_named_texts(flow, value.value).value)
    if type(value) in (CallArguments, NamedInput, ExternalInput):
        return coerce_input(flow, value)
    types = flow.__dict__.get("_stored_input_types")
    if types is None:
        types = flow.__dict__["_stored_input_types"] = InputTypes(flow)
    try:
        if not types.exact:
            value = without_marks(value)
        fitted = types.fit(value).value
    except ContentError as error:
        raise FlowInputError(flow.label, None, str(error)) from error
    return coerce_input(flow, fitted)


class EncodedInput(NamedTuple):
    """The input of a job, as it is stored.

    Attributes:
        digests: Two submits are the same if they share one of these. The first is that of the
            validated input. That of the input as it was given follows, since validation may add
            what differs each time, and a job that is submitted by name is not validated yet.
        classes: The names of its classes, if these may tell it from an input with the same fields.
    """

    data: bytes
    digests: list[bytes]
    classes: list[str] | None = None


def encode_input(
    flow: Flow[Any, Any] | None, given: Any, *, is_valid: bool = False
) -> EncodedInput:
    """Validate the input of a new job unless it `is_valid`, and encode it.

    Without a flow, the engine that claims the job validates it. Raises `FlowInputError` and
    `CodecError`.
    """
    if not is_valid:
        given = without_django_values(given)
    if flow is None:
        return _encode_unvalidated(given)
    allow_flow(flow)
    valid = given if is_valid else coerce_input(flow, given)
    data = dump_input(valid, validated=True)
    digests = _input_digests(flow, given, valid)
    union_classes = None if is_valid else classes_in_unions(flow)
    if not union_classes:
        return EncodedInput(data, digests)
    digests.append(_OF_UNIONS + union_digest(flow, valid, union_classes))
    return EncodedInput(data, digests, class_names(data[_HEADER_SIZE:]) or None)


def may_change_input(flow: Flow[Any, Any]) -> bool:
    """Return whether `encode_input` runs validators of the application, which may change the given
    object. It is computed once.
    """
    may_change: bool | None = flow.__dict__.get("_may_change_input")
    if may_change is None:
        may_change = True
        with suppress(Exception):  # An annotation is any expression.
            may_change = any(map(runs_own_code, parameter_hints(flow)))
        flow.__dict__["_may_change_input"] = may_change
    return may_change


def _encode_unvalidated(given: Any) -> EncodedInput:
    data = dump_input(given, validated=False)
    digest = _plain_digest(without_flow(given), data)
    return EncodedInput(data, [digest], class_names(data[_HEADER_SIZE:]) or None)


def _plain_digest(value: Any, data: bytes) -> bytes:
    """Return the digest of `load_plain(data)`, for an input that was just encoded as `data`.

    The plain form of an object is defined by its stored fields, and not by its own conversion to
    JSON.
    """
    is_built_in = not has_classes(data) and not data[_FLAGS_AT] & _EXACT_JSON
    # A call without arguments is stored with a class, but has the digest of None.
    if is_built_in or value is None:
        return value_digest(_walk(value))  # A value of built-in types reads back as it is.
    return value_digest(load_plain(data))


def _input_digests(flow: Flow[Any, Any], given: Any, valid: Any) -> list[bytes]:
    """Return the digest of a validated input, and the differing ones of the input as given."""
    digests = [input_digest(flow, valid)]
    if isinstance(given, ExternalInput):
        given = given.value
    given_forms = [given]
    if type(given) in (Args, NoInput):
        given_forms = [without_flow(given), plain_form(flow, given)]
    for form in given_forms:
        # An iterator has no digest, although validation has made a list of it.
        with suppress(CodecError):
            digest = value_digest(form)
            if digest not in digests:
                digests.append(digest)
    return digests


def content_digests(digests: list[bytes]) -> list[bytes]:
    """Return those digests of an input in which its classes do not count."""
    return [digest for digest in digests if not digest.startswith(_OF_UNIONS)]


def differ_in_classes(first: list[bytes], second: list[bytes]) -> bool:
    """Return whether two inputs have the same fields, but other choices of the same unions."""
    have_same_fields = bool(first) and first[:1] == second[:1]
    if not have_same_fields or not first[-1].startswith(_OF_UNIONS):
        return False
    # A union's digest identifies the classes of the unions, and then the input with its classes.
    have_same_unions = first[-1][:-DIGEST_SIZE] == second[-1][:-DIGEST_SIZE]
    return have_same_unions and first[-1] != second[-1]


def plain_form(flow: Flow[Any, Any] | None, given: Any) -> Any:
    """Return what stands for an input in the digest of a submit. A missing input counts as None,
    as it did in earlier releases. Raises `FlowInputError`.
    """
    if type(given) is Args and flow is not None:
        given = plain_input(flow, given)
    return without_flow(given)
