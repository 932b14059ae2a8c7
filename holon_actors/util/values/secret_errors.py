"""Removes secrets from the errors of validation.

pydantic's `ValidationError` quotes its input: for a missing field, the whole object. The error
cannot be changed, so it is replaced by one with the same types, locations and traceback. A
validator's own message may quote the input too, and is searched for the strings in it.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any, TypeVar

from holon_actors.util.values.secret_types import MASK, SecretType, secret_type

E = TypeVar("E", bound=BaseException)

_SCALARS = (str, bytes, int, float)
_QUOTING = ("value_error", "assertion_error", "union_tag_invalid")  # messages with the input
_SHORT = 4  # characters; a shorter secret is masked only where it is a word of its own
_SEARCHES_MAX = 1_000_000  # for one error; its further messages are masked as a whole
_DEPTH_MAX = 50


def hiding_secrets(check: Callable[[Any], Any], secrets: SecretType) -> Callable[[Any], Any]:
    """Return a check like `check` whose errors have no secret of the value."""

    def checked(value: Any) -> Any:
        try:
            return check(value)
        except Exception as error:  # noqa: BLE001  # raised below, where it gets no context
            clean = _cleaned(error, value, secrets)
        raise clean

    return checked


def without_secrets(error: E) -> E:
    """Return an error of the application without the secrets that pydantic has quoted in it.

    A `ValidationError` of a type with secrets is replaced, and so is a group that has one. Causes
    and contexts are replaced in place.
    """
    if "pydantic_core" in sys.modules:
        with suppress(Exception):  # the error's class is the application's code
            found: E = _replaced(error, {})
            return found
    return error


def _replaced(error: BaseException, done: dict[int, Any]) -> Any:
    if id(error) in done:
        return done[id(error)][1]
    new = error
    done[id(error)] = error, new  # the reference keeps the id from being reused
    if _is_validation_error(error) and (secrets := _validated_type(error)) is not None:
        inputs = [each["input"] for each in error.errors()]  # type: ignore[attr-defined]
        new = _rebuilt(error, _Hidden(list(_leaves(inputs)), [], secrets))
    elif isinstance(error, BaseExceptionGroup):
        members = [_replaced(each, done) for each in error.exceptions]
        if any(one is not other for one, other in zip(members, error.exceptions, strict=True)):
            new = error.derive(members).with_traceback(error.__traceback__)
    if new is not error:
        vars(new).update(vars(error))
        done[id(error)] = error, new
    is_suppressed = error.__suppress_context__
    for name in ("__cause__", "__context__"):
        if (linked := getattr(error, name)) is not None:
            getattr(BaseException, name).__set__(new, _replaced(linked, done))
    vars(BaseException)["__suppress_context__"].__set__(new, is_suppressed)
    return new


def _is_validation_error(error: BaseException) -> bool:
    return isinstance(error, sys.modules["pydantic_core"].ValidationError)


def _validated_type(error: BaseException) -> SecretType | None:
    """Return the type that was validated if it has secrets. Only the frame that raised knows it."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    if trace is None or not trace.tb_frame.f_globals.get("__name__", "").startswith("pydantic"):
        return None
    for name, value in trace.tb_frame.f_locals.items():
        if name in ("self", "cls", "__dataclass_self__"):
            schema = _schema_of(value)
            return None if schema is None else secret_type(dict(schema))
    return None


def _schema_of(validating: Any) -> Any:
    """Return the core schema of a model, a dataclass, a `TypeAdapter` or a `validate_call`."""
    if type(validating).__name__ == "ValidateCallWrapper" and hasattr(validating, "function"):
        config = {"arbitrary_types_allowed": True}
        validating = sys.modules["pydantic"].TypeAdapter(validating.function, config=config)
    schema = getattr(validating, "__pydantic_core_schema__", None)
    return schema or getattr(validating, "core_schema", None)


class _Hidden:
    """The strings and numbers of an input that may be secret, and those that are not."""

    def __init__(self, hidden: list[Any], shown: list[Any], secrets: SecretType) -> None:
        self._hidden = {each for each in hidden if each not in secrets.field_names}
        self._shown = set(shown) - self._hidden
        texts = {text for each in self._hidden for text in _spellings(each) if text}
        self._texts = sorted(texts, key=len, reverse=True)
        self._searches_left = _SEARCHES_MAX

    def input(self, value: Any) -> Any:
        is_shown = isinstance(value, _SCALARS) and (value == "" or value in self._shown)
        return value if is_shown or value is None else MASK

    def step(self, step: str | int) -> str | int:
        return MASK if isinstance(step, str) and step in self._hidden else step

    def text(self, text: str) -> str:
        self._searches_left -= len(self._texts)
        if self._searches_left < 0:
            return MASK
        for each in [each for each in self._texts if each in text]:
            if len(each) >= _SHORT:
                text = text.replace(each, MASK)
            else:
                text = re.sub(rf"(?<![\w*]){re.escape(each)}(?![\w*])", MASK, text)
        return text


def _spellings(value: Any) -> Iterator[str]:
    if isinstance(value, bytes):
        yield repr(value)[2:-1]
        value = value.decode(errors="replace")
    text = str(value) if isinstance(value, str) or abs(value) < 1e300 else ""
    yield from (text, text.strip(), repr(text)[1:-1])


def _leaves(value: Any, depth_left: int = _DEPTH_MAX) -> Iterator[Any]:
    """Yield the strings and numbers in a value, also its keys and the content of secrets."""
    if isinstance(value, _SCALARS):
        yield value
    elif depth_left and hasattr(type(value), "get_secret_value"):
        yield from _leaves(value.get_secret_value(), depth_left - 1)
    elif depth_left and isinstance(value, Mapping | list | tuple | set | frozenset):
        for each in value.items() if isinstance(value, Mapping) else value:
            yield from _leaves(each, depth_left - 1)


def _split(value: Any, masked: Any, hidden: list[Any], shown: list[Any]) -> None:
    """Add each string and number of a value to one of two lists."""
    if masked is MASK or hasattr(type(value), "get_secret_value"):
        hidden += _leaves(value)
    elif masked is value:
        shown += _leaves(value)
    elif isinstance(masked, dict):
        for key, part in masked.items():
            _split(value[key], part, hidden, shown)
    else:
        for each, part in zip(value, masked, strict=True):
            _split(each, part, hidden, shown)


def _cleaned(error: Exception, value: Any, secrets: SecretType) -> Exception:
    parts: tuple[list[Any], list[Any]] = [], []
    _split(value, secrets.masked(value), *parts)
    hidden = _Hidden(*parts, secrets)
    if _is_validation_error(error):
        return _rebuilt(error, hidden)
    # pydantic passes on what else a validator raises.
    args = tuple(hidden.text(each) if type(each) is str else each for each in error.args)
    vars(BaseException)["args"].__set__(error, args)
    return without_secrets(error)


def _rebuilt(error: Any, hidden: _Hidden) -> Exception:
    lines = [
        {
            "loc": tuple(map(hidden.step, each["loc"])),
            "input": hidden.input(each["input"]),
            **_reason(each, hidden),
        }
        for each in error.errors()
    ]
    new: Exception = type(error).from_exception_data(error.title, lines)
    return new.with_traceback(error.__traceback__)


def _reason(line: dict[str, Any], hidden: _Hidden) -> dict[str, Any]:
    """Return the type and the context from which pydantic makes the message of a line."""
    core, kind = sys.modules["pydantic_core"], line["type"]
    context = dict(line.get("ctx", {}))
    with suppress(KeyError, TypeError):  # a custom type
        if core.PydanticKnownError(kind, context or None).message() == line["msg"]:
            if kind in _QUOTING:
                context = {name: hidden.text(str(each)) for name, each in context.items()}
            if kind in _QUOTING and "error" in context:
                context["error"] = ValueError(context["error"])
            return {"type": kind, "ctx": context} if context else {"type": kind}
    return {"type": core.PydanticCustomError(kind, hidden.text(line["msg"]))}
