"""Removes secrets, and the fields that a class hides, from the errors of validation.

pydantic's `ValidationError` quotes its input: for a missing field, the whole object. The error
cannot be changed, so it is replaced by one with the same types, locations and traceback. A
validator's own message may quote the input too, and is searched for the strings in it.
"""

import re
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from holon_actors.util.values.secret_types import MASK, SecretType

_SCALARS = (str, bytes, int, float)
_QUOTING = ("value_error", "assertion_error", "union_tag_invalid")  # messages with the input
_SHORT = 4  # characters; a shorter secret is masked only where it is a word of its own
_SEARCHES_MAX = 1_000_000  # After this many for one error, its other messages are masked whole.
_DEPTH_MAX = 50
_ANY = SecretType({"type": "any"})


def hiding_secrets(check: Callable[[Any], Any], secrets: SecretType) -> Callable[[Any], Any]:
    """Return a check like `check` whose errors have no secret of the value."""

    def checked(value: Any) -> Any:
        try:
            return check(value)
        except Exception as error:  # noqa: BLE001  # raised below, where it gets no context
            clean = _cleaned(error, value, secrets)
        raise clean

    return checked


def without_secrets[E: BaseException](error: E) -> E:
    """Return an error of the application without the secrets that pydantic has quoted in it.

    A `ValidationError` of a type or an input with secrets or hidden fields is replaced, and so is a
    group that has one. Causes and contexts are replaced in place.
    """
    if "pydantic_core" in sys.modules:
        with suppress(Exception):  # the error's class is the application's code
            cleaned: E = _replaced(error, {})
            return cleaned
    return error


def _replaced(error: BaseException, done: dict[int, Any]) -> Any:
    if id(error) in done:
        _, replacement = done[id(error)]
        return replacement
    new = error
    done[id(error)] = error, new  # the reference keeps the id from being reused
    if _is_validation_error(error):
        from holon_actors.util.values.hidden_fields import has_hidden_fields  # noqa: PLC0415  # for a fast start

        secrets = _validated_type(error)
        inputs = [line["input"] for line in error.errors()]  # type: ignore[attr-defined]
        if secrets is not None or has_hidden_fields(inputs):
            new = _rebuilt(error, _Hidden(list(_leaves(inputs)), [], secrets or _ANY))
    elif isinstance(error, BaseExceptionGroup):
        members = [_replaced(member, done) for member in error.exceptions]
        if any(one is not other for one, other in zip(members, error.exceptions, strict=True)):
            new = error.derive(members).with_traceback(error.__traceback__)
    if new is not error:
        vars(new).update(vars(error))
        done[id(error)] = error, new
    is_suppressed = error.__suppress_context__
    for name in ("__cause__", "__context__"):
        linked = getattr(error, name)
        if linked is not None:
            getattr(BaseException, name).__set__(new, _replaced(linked, done))
    vars(BaseException)["__suppress_context__"].__set__(new, is_suppressed)
    return new


def _is_validation_error(error: BaseException) -> bool:
    return isinstance(error, sys.modules["pydantic_core"].ValidationError)


def _validated_type(error: BaseException) -> SecretType | None:
    """Return the type that was validated if it has secrets. Only the frame that raised knows it."""
    from holon_actors.util.values.hidden_fields import private_type  # noqa: PLC0415  # for a fast start

    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    if trace is None or not trace.tb_frame.f_globals.get("__name__", "").startswith("pydantic"):
        return None
    for name, value in trace.tb_frame.f_locals.items():
        if name in ("self", "cls", "__dataclass_self__"):
            schema = _schema_of(value)
            return None if schema is None else private_type(dict(schema))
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

    def __init__(self, hidden: list[Any], public: list[Any], secrets: SecretType) -> None:
        self._hidden = {leaf for leaf in hidden if leaf not in secrets.field_names}
        self._shown = set(public) - self._hidden
        texts = {text for leaf in self._hidden for text in _spellings(leaf) if text}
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
        secrets_in_text = [secret for secret in self._texts if secret in text]
        for secret in secrets_in_text:
            if len(secret) >= _SHORT:
                text = text.replace(secret, MASK)
            else:
                text = re.sub(rf"(?<![\w*]){re.escape(secret)}(?![\w*])", MASK, text)
        return text


def _spellings(value: Any) -> Iterator[str]:
    """Yield the ways in which a message may quote a string, bytes or a number."""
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
        children = value.items() if isinstance(value, Mapping) else value
        for child in children:
            yield from _leaves(child, depth_left - 1)


def _split(value: Any, masked: Any, hidden: list[Any], public: list[Any]) -> None:
    """Add each string and number of a value to `hidden` if `masked` hides it, else to `public`."""
    if masked is MASK or hasattr(type(value), "get_secret_value"):
        hidden += _leaves(value)
    elif masked is value:
        public += _leaves(value)
    elif isinstance(masked, dict):
        for key, part in masked.items():
            _split(value[key], part, hidden, public)
    else:
        for element, part in zip(value, masked, strict=True):
            _split(element, part, hidden, public)


def _cleaned(error: Exception, value: Any, secrets: SecretType) -> Exception:
    secret_leaves: list[Any] = []
    public_leaves: list[Any] = []
    _split(value, secrets.masked(value), secret_leaves, public_leaves)
    hidden = _Hidden(secret_leaves, public_leaves, secrets)
    if _is_validation_error(error):
        return _rebuilt(error, hidden)
    # pydantic passes on any other error of a validator unchanged.
    args = tuple(hidden.text(arg) if type(arg) is str else arg for arg in error.args)
    vars(BaseException)["args"].__set__(error, args)
    return without_secrets(error)


def _rebuilt(error: Any, hidden: _Hidden) -> Exception:
    lines = [
        {
            "loc": tuple(map(hidden.step, line["loc"])),
            "input": hidden.input(line["input"]),
            **_reason(line, hidden),
        }
        for line in error.errors()
    ]
    new: Exception = type(error).from_exception_data(error.title, lines)
    return new.with_traceback(error.__traceback__)


def _reason(line: dict[str, Any], hidden: _Hidden) -> dict[str, Any]:
    """Return the type and the context from which pydantic makes the message of a line."""
    core = sys.modules["pydantic_core"]
    kind = line["type"]
    context = dict(line.get("ctx", {}))
    with suppress(KeyError, TypeError):  # pydantic does not know the type of a custom error
        if core.PydanticKnownError(kind, context or None).message() == line["msg"]:
            if kind in _QUOTING:
                context = {name: hidden.text(str(value)) for name, value in context.items()}
            if kind in _QUOTING and "error" in context:
                context["error"] = ValueError(context["error"])
            return {"type": kind, "ctx": context} if context else {"type": kind}
    return {"type": core.PydanticCustomError(kind, hidden.text(line["msg"]))}
