"""Converts the inputs, results and events of durable jobs to the bytes in a store, and back.

The first byte is the format number, the second has flags, and the rest is written by the codec
(`holon_transports.codec.stored`). Stored bytes never cause an import of the user's modules.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import lru_cache
from textwrap import indent
from typing import Any, NamedTuple

from holon_transports import CodecError
from holon_transports.codec import dumps, loads
from holon_transports.codec.django_values import without_django_values
from holon_transports.codec.registry import allowed_classes
from holon_transports.codec.stored import (
    Classes,
    Extensions,
    class_count,
    class_names,
    decode,
    encode,
    extension,
    has_only_plain_classes,
    is_classless,
)

from holon_actors.actors.remote.error_records import ErrorRecord, record_of, restored
from holon_actors.durable.codec.copies import is_copy
from holon_actors.durable.codec.digests import (
    input_digest,
    is_digested_whole,
    union_digest,
    value_digest,
)
from holon_actors.durable.codec.unions import classes_in_unions
from holon_actors.flows import Err, Flow, FlowInputError
from holon_actors.flows.inputs import (
    NO_INPUT,
    Args,
    CallArguments,
    NamedInput,
    NoInput,
    without_flow,
)
from holon_actors.flows.json_input import InputTypes
from holon_actors.flows.named_texts import read_named_texts
from holon_actors.flows.plain_input import plain_input
from holon_actors.flows.schema import ExternalInput, coerce_input, invalid_input
from holon_actors.serving.catalog import allow_classes, allow_hinted_classes
from holon_actors.typed_values.adapters import adapter_of, check_of, has_secrets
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
from holon_actors.util.hidden_fields import Audience
from holon_actors.util.wire_names import wire_named

# The first byte of every stored value and exception.
FORMAT = 1

_LINKS = {
    "cause": "The above exception was the direct cause of the following exception:",
    "context": "During handling of the above exception, another exception occurred:",
}

VALUE_BYTES_MAX = 16 * 1024 * 1024

_HEADER_SIZE = 2
_VALIDATED = 1  # a job's input that the flow's hints have accepted
_EXACT_JSON = 2  # the value is a JSON string with more digits than a float has, or with bytes
# The caller has passed no input. The value is a call without arguments, for earlier releases.
_NO_INPUT = 4

_INPUT_TYPES = "_stored_input_types"


# Converts exceptions to the bytes in a store, and back. Their form is that of `error_records`.


def check_format(data: bytes) -> None:
    """Raise `CodecError` unless this release can read the stored bytes."""
    if len(data) < 2 or data[0] == 0:
        raise CodecError("the bytes are not a stored value")
    if data[0] > FORMAT:
        raise CodecError(
            f"the value is stored in format {data[0]}, and this release reads format {FORMAT}:"
            " upgrade to a newer Holon"
        )


def dump_error(error: BaseException) -> bytes:
    """Return the bytes of any exception. Details beyond about 1 MB are left out."""
    return _bytes_of(record_of(error))


def load_error(data: bytes) -> Exception:
    """Return a stored exception, with its traceback as a note.

    If its class is not loaded, or is not an `Exception`, it gets a class of the same name that is
    derived from the nearest base that is. Raises `CodecError` for bytes of another format.
    """
    return restored(_record_in(data))


def error_text(data: bytes) -> str:
    """Return the class and message of a stored exception, such as "ValueError: no such order"."""
    return _headline(_record_in(data))


def error_traceback(data: bytes) -> str:
    """Return the traceback of a stored exception, with its notes, causes and members."""
    return "".join(_lines(_record_in(data)))


def _bytes_of(record: ErrorRecord) -> bytes:
    return bytes((FORMAT,)) + dumps(record)


def _record_in(data: bytes) -> ErrorRecord:
    check_format(data)
    record = loads(data[1:])
    if type(record) is not dict or not {"classes", "text"} <= record.keys():
        raise CodecError("the bytes are not a stored exception")
    return record


def _headline(record: ErrorRecord) -> str:
    name = record["classes"][0][1].rpartition(".")[2]
    return f"{name}: {record['text']}" if record["text"] else str(name)


def _lines(record: ErrorRecord) -> Iterator[str]:
    for link, sentence in _LINKS.items():
        if link in record:
            yield from _lines(record[link])
            yield f"\n{sentence}\n\n"
    if "frames" in record:
        yield f"Traceback (most recent call last):\n{record['frames']}"
    yield from (f"{line}\n" for line in (_headline(record), *record.get("notes", ())))
    for number, member in enumerate(record.get("members", ()), 1):
        yield f"  +---- {number} ----\n{indent(''.join(_lines(member)), '  | ')}"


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
    try:
        hash(hint)
    except TypeError:
        return make(hint)
    return _made(make, hint)


@lru_cache(1024)
def _made(make: Callable[[Any], Any], hint: Any) -> Any:
    return make(hint)


def _error_of(outcome: Err) -> bytes:
    error: object = outcome.error
    if not isinstance(error, BaseException):
        raise CodecError(f"an Err must contain an exception, not a {type(error).__name__}")
    return dump_error(error)


def _arguments_of(call: CallArguments) -> list[Any]:
    return [list(call.args), dict(call.kwargs)]


def _plain_arguments(parts: list[Any]) -> Any:
    return without_flow(CallArguments(*parts)) if any(parts) else {}


# The class, its stored name, what is stored of a value, the value of that, and its plain form.
_OWN_TYPES: tuple[tuple[Any, ...], ...] = (
    (Err, "Err", _error_of, lambda e: Err(load_error(e)), lambda e: {"error": error_text(e)}),
    (BaseException, "error", dump_error, load_error, error_text),
    (
        CallArguments,
        "arguments",
        _arguments_of,
        lambda parts: CallArguments(tuple(parts[0]), parts[1]),
        _plain_arguments,
    ),
    (NamedInput, "named", dict, NamedInput, dict),
    (ExternalInput, "external", lambda given: given.value, ExternalInput, lambda value: value),
)
_TYPED = Extensions(*(extension(*row[:4]) for row in _OWN_TYPES))
_PLAIN = Extensions(*(extension(row[0], row[1], row[2], row[4]) for row in _OWN_TYPES))


def dump(value: object, *, any_class: bool = False) -> bytes:
    """Return the bytes of a value. `any_class` is for a value that its reader validates, such as an
    event: its classes need not be allowed here.

    Raises:
        CodecError: the value cannot be serialized.
        ValueTooLarge: it takes more than 16 MB.
    """
    return _dump(value, 0, any_class)


def dump_for_callers(value: object, *, any_class: bool = False) -> bytes:
    """Like `dump`, for the result or output of a job. If there is room, it also stores what a
    caller gets of the subclasses within models, for a reader that lacks the classes.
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
        value, flags = CallArguments((), {}), flags | _NO_INPUT
    elif type(value) is Args:
        value = CallArguments(value.args, value.kwargs)
    return _dump(value, flags, any_class=not validated)


def is_validated(data: bytes) -> bool:
    """Return whether a job's input was stored after its flow had validated it."""
    return len(data) >= _HEADER_SIZE and bool(data[1] & _VALIDATED)


def _dump(value: object, flags: int, any_class: bool, *, for_callers: bool = False) -> bytes:
    size_max = VALUE_BYTES_MAX - _HEADER_SIZE
    try:
        data = encode(value, _TYPED, size_max, any_class=any_class, for_callers=for_callers)
    except CodecError:
        text = _as_exact_json(value)
        if text is None:
            raise
        return _dump(text, flags | _EXACT_JSON, any_class)
    if data is None:
        raise ValueTooLarge(
            "the value is larger than 16 MB: put it in a file or an object store, and pass its name"
        )
    return bytes((FORMAT, flags)) + data


def _as_exact_json(value: object) -> str | None:
    """Return the text of a value that `exact_value` has read, or None for any other value."""
    with suppress(TypeError, ValueError, RecursionError):
        if is_exact(value) and exact_value(text := exact_json(value)) == value:
            return text
    return None


def _load(
    data: bytes, classes: Classes, *, exact: bool = False, audience: Audience | None = None
) -> Any:
    check_format(data)
    if data[1] & _NO_INPUT:
        return None
    value = decode(data[_HEADER_SIZE:], _PLAIN if classes == "text" else _TYPED, classes, audience)
    if not data[1] & _EXACT_JSON:
        return value
    return exact_value(value) if exact else without_marks(exact_value(value))


def load(data: bytes) -> Any:
    """Return a stored value.

    Raises:
        CodecError: a class is unknown or has changed too much, or the format is newer.
    """
    return _load(data, "all")


def load_exact(data: bytes) -> Any:
    """Return a stored value as `load` does, but raise `CodecError` rather than drop a field."""
    return _load(data, "exact")


def load_message(data: bytes) -> Any:
    """Return a stored value as `load` does, but raise `CodecError` if a field was renamed."""
    return _load(data, "message")


def load_event(data: bytes) -> Any:
    """Return a stored value, with a dict for each object that `load_message` would reject."""
    return _load(data, "event")


def has_classes(data: bytes) -> bool:
    """Return whether a stored value has an instance of a class that is not built in."""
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


def plain_of_dumped(value: object, data: bytes) -> Any:
    """Return what `load_plain(data)` returns, for the value that `data` was just made from.

    A value of built-in types reads back as it is, and is not decoded. The plain form of any other
    class is defined by its stored fields, and not by its own conversion to JSON.
    """
    if not data[1] & _EXACT_JSON and is_classless(data[_HEADER_SIZE : _HEADER_SIZE + 2]):
        return _walk(value)
    return load_plain(data)


def _json_other(value: Any) -> Any:
    if type(value) is set or type(value) is frozenset:
        return in_order(value)
    if isinstance(value, str):
        return str(value)
    try:
        return plain(value)
    except Exception:  # noqa: BLE001  # of a library, too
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
    value = _load(data, "checked", exact=True)
    if type(value) is hint:
        return value
    validator.check_scalars(data)
    try:
        return validator.convert(value)
    except ValueError:  # the sender may have had another class with the same fields
        return validator.convert(_load(data, "none", exact=True))


class _Validator:
    """The checks of one type hint."""

    def __init__(self, hint: Any) -> None:
        self._adapter = adapter_of(hint, any_class=True)
        self._check = check_of(hint, keep_undeclared=True)
        self._has_secrets = has_secrets(hint)

    def convert(self, value: Any) -> Any:
        """Return the value as the hint has it. Raises `ValueError`."""
        try:
            schema = None if self._adapter is None else self._adapter.core_schema
            fitted = MISFIT if schema is None else Fitting().fit(schema, value)
            return self._check(without_marks(value) if fitted is MISFIT else fitted)
        except ValueError as error:
            raise ValueError(invalid_input("", "", error).reason) from error
        except Exception as error:  # of a validator or a constructor
            raise ValueError(f"{type(error).__name__}: {error}"[:200]) from error

    def check_scalars(self, data: bytes) -> None:
        """Raise `ValueError` if a bool or a number is expected where the value has another type."""
        if self._adapter is None:
            return
        try:
            self._adapter.validate_json(dump_json(load_plain(data)), strict=True)
        except Exception as error:  # `convert` reports all other problems
            details: Any = getattr(error, "errors", None)
            for each in filter(_is_wrong_scalar, details() if callable(details) else ()):
                where = "".join(f"[{step!r}]" for step in each["loc"])
                reason = f"{where} {each['msg']}".lstrip()
                if self._has_secrets:
                    raise ValueError(reason) from None
                raise ValueError(f"{reason}, got {each['input']!r:.80}") from error


def _is_wrong_scalar(detail: dict[str, Any]) -> bool:
    if "[key]" in detail["loc"]:  # JSON has only strings as keys
        return False
    wrong = {"bool_type": (str, int, float), "int_type": (str, bool), "float_type": (str, bool)}
    return type(detail["input"]) in wrong.get(detail["type"], ())


def load_input(data: bytes, flow: Flow[Any, Any]) -> Any:
    """Return a job's stored input, ready for `flow.apply`. It is validated unless it was before.

    Raises:
        FlowInputError: the input is not valid for the flow.
        CodecError: it cannot be decoded.
    """
    allow_flow(flow)
    check_format(data)
    if data[1] & _NO_INPUT:
        return coerce_input(flow, NO_INPUT)
    if not data[1] & _VALIDATED:
        return _validated(data, flow)
    try:
        return load(data)
    except CodecError:
        with suppress(FlowInputError):  # the submitter may have had other classes
            return _validated(data, flow)
        raise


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
    with suppress(FlowInputError):
        return _coerced(flow, _load(data, "given", exact=True))
    return _coerced(flow, _load(data, "none", exact=True))


def _coerced(flow: Flow[Any, Any], value: Any) -> Any:
    if type(value) is ExternalInput and type(value.value) is NamedInput:  # of `holon submit NAME`
        return coerce_input(flow, read_named_texts(flow, value.value).value)
    if type(value) in (CallArguments, NamedInput, ExternalInput):
        return coerce_input(flow, value)
    types = flow.__dict__.get(_INPUT_TYPES)
    if types is None:
        types = flow.__dict__[_INPUT_TYPES] = InputTypes(flow)
    try:
        fitted = types.fit(value if types.exact else without_marks(value)).value
    except ContentError as error:
        raise FlowInputError(flow.label, None, str(error)) from error
    return coerce_input(flow, fitted)


# Converts the input of a job to its stored bytes and digests. Every new job passes through here.
#
# Two submits are the same if they share a digest. A flow's job has that of its validated input, and
# that of the input as it was given: validation may add what differs each time, and a job that is
# submitted by name is not validated yet.


_OF_UNIONS = b"unions/1"  # followed by the two digests of `union_digest`


class EncodedInput(NamedTuple):
    """The input of a job, as it is stored."""

    data: bytes
    digests: list[bytes]
    classes: list[str] | None = None  # their names, if these may tell it from another input


def encode_input(
    flow: Flow[Any, Any] | None, given: Any, *, is_valid: bool = False
) -> EncodedInput:
    """Validate an input unless it `is_valid`, and encode it. Without a flow, the engine that claims
    the job validates it.

    Raises `FlowInputError` and `CodecError`.
    """
    given = given if is_valid else without_django_values(given)
    if flow is None:
        data = dump_input(given, validated=False)
        plain = without_flow(given)
        digest = value_digest(plain if plain is None else plain_of_dumped(plain, data))
        return EncodedInput(data, [digest], class_names(data[_HEADER_SIZE:]) or None)
    allow_flow(flow)
    valid = given if is_valid else coerce_input(flow, given)
    data = dump_input(valid, validated=True)
    digests = [input_digest(flow, valid)]
    if isinstance(given, ExternalInput):
        given = given.value
    forms = (
        [given]
        if type(given) not in (Args, NoInput)
        else [without_flow(given), plain_form(flow, given)]
    )
    digested = [valid] if is_digested_whole(flow, valid) else []
    for form in forms:
        if any(is_copy(form, other) for other in digested):
            continue
        digested.append(form)
        with suppress(CodecError):  # such as an iterator that validation has turned into a list
            as_given = value_digest(form)
            if as_given not in digests:
                digests.append(as_given)
    if not is_valid and (classes := classes_in_unions(flow)):
        digests.append(_OF_UNIONS + union_digest(flow, valid, classes))
        return EncodedInput(data, digests, class_names(data[_HEADER_SIZE:]) or None)
    return EncodedInput(data, digests)


def content_digests(digests: list[bytes]) -> list[bytes]:
    """Return those digests of an input that do not have its classes."""
    return [each for each in digests if not each.startswith(_OF_UNIONS)]


def differ_in_classes(first: list[bytes], second: list[bytes]) -> bool:
    """Return whether two inputs have the same fields, but other choices of the same unions."""
    if first[:1] != second[:1] or not (first and first[-1].startswith(_OF_UNIONS)):
        return False
    return first[-1][:-16] == second[-1][:-16] and first[-1] != second[-1]


def plain_form(flow: Flow[Any, Any] | None, given: Any) -> Any:
    """Return what stands for an input in the digest of a submit. No input counts as None, which
    earlier releases have made of it. Raises `FlowInputError`.
    """
    if type(given) is Args and flow is not None:
        given = plain_input(flow, given)
    return without_flow(given)
