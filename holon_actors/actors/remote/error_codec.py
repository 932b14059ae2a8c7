"""Converts exceptions of handlers to values for the wire, and back on the asker's node.

An exception keeps its type if both nodes know it: errors of Holon, a list of built-in ones, and
classes marked by `register_error`. Any other becomes a `RemoteError` with the name of the type, the
text and the traceback, except that a `Rejected` becomes its nearest built-in class. Data from
a peer never causes a constructor to run or a module to be imported.
"""

from __future__ import annotations

import builtins
import traceback
from typing import Any, TypeVar

from holon_actors.actors.errors import InvalidAddress, RemoteError
from holon_actors.actors.kernel.address import Address
from holon_actors.errors import ConfigError, HolonError, Rejected, builtin_base, rejection_class
from holon_actors.util.secret_errors import without_secrets
from holon_actors.util.tracebacks import application_frames
from holon_actors.util.wire_names import former_names, other_spellings, stable_name

__all__ = ["describe", "rebuild", "register_error", "remote_traceback"]

E = TypeVar("E", bound=type[Exception])

_TRACEBACK_CHARS = 16_000
_ENTRY_CHARS = 1_000  # of one frame or message in a traceback
_ELSEWHERE = "On the other node:\n"
_TEXT_CHARS = 8_000
_FACTS_MAX = 32
# Among the attributes: the class for a node that lacks the user's subclass. No error gets it.
_REJECTION = "_rejection"
_PLAIN = (str, int, float, bool, bytes, type(None))
_BUILTINS = frozenset(
    cls.__name__
    for cls in (
        ArithmeticError,
        AssertionError,
        AttributeError,
        BlockingIOError,
        BrokenPipeError,
        BufferError,
        ChildProcessError,
        ConnectionAbortedError,
        ConnectionError,
        ConnectionRefusedError,
        ConnectionResetError,
        EOFError,
        Exception,
        FileExistsError,
        FileNotFoundError,
        FloatingPointError,
        IndexError,
        InterruptedError,
        IsADirectoryError,
        KeyError,
        LookupError,
        MemoryError,
        NameError,
        NotADirectoryError,
        NotImplementedError,
        OSError,
        OverflowError,
        PermissionError,
        ProcessLookupError,
        RecursionError,
        ReferenceError,
        RuntimeError,
        TimeoutError,
        TypeError,
        ValueError,
        ZeroDivisionError,
    )
)


def register_error(cls: E) -> E:
    """Let an exception class keep its type between nodes that both know it.

    Its `args` and attributes are sent if they are plain values, strings, numbers and addresses.
    Usable as a decorator. Raises `ConfigError` if `cls` is not an exception class.
    """
    if not issubclass(cls, Exception):
        raise ConfigError(f"register_error({cls!r}): must be a subclass of Exception")
    cls.__holon_error__ = True  # type: ignore[attr-defined]
    return cls


def describe(error: BaseException) -> list[Any]:
    """Return an exception as a value for the wire: name, type, text, args, attributes and
    traceback. A class with `__holon_sent_as__` is sent as that base class, which older nodes know.
    """
    error = without_secrets(error)
    cls = vars(type(error)).get("__holon_sent_as__", type(error))
    name = _wire_name(cls)
    args = [_plain(arg) for arg in _args_of(error)[:_FACTS_MAX]] if name is not None else []
    facts = {k: _plain(v) for k, v in vars(error).items() if _is_fact(k, v)} if name else {}
    if isinstance(error, Rejected):
        facts = {_REJECTION: stable_name(rejection_class(error)), **facts}
    return [
        name,
        stable_name(cls),
        _text(error),
        args,
        dict(list(facts.items())[:_FACTS_MAX]),
        _traceback_of(error),
    ]


def _traceback_of(error: BaseException) -> str:
    """Return the traceback. A long one loses its middle: the first cause is at its start, and the
    line that raised at its end. A long message does not displace the frames.
    """
    whole = traceback.format_exception(type(error), error, application_frames(error))
    entries = (_abridged(entry, _ENTRY_CHARS) for entry in whole)
    return _clean(_abridged("".join(entries), _TRACEBACK_CHARS))


def _abridged(text: str, length: int) -> str:
    if len(text) <= length:
        return text
    gap = "\n  [...]\n"
    half = (length - len(gap)) // 2
    return f"{text[:half]}{gap}{text[-half:]}"


def remote_traceback(error: BaseException) -> str:
    """Return the traceback that an error had on another node, or "" if it was not raised there."""
    notes = (note for note in getattr(error, "__notes__", ()) if isinstance(note, str))
    found = next((note for note in notes if note.startswith(_ELSEWHERE)), "")
    return found.removeprefix(_ELSEWHERE) if 'File "' in found else ""


def _args_of(error: BaseException) -> tuple[Any, ...]:
    """Return the arguments that make the error again. `OSError.args` lacks the name of the file."""
    if isinstance(error, OSError) and len(error.args) == 2 and error.filename is not None:
        return *error.args, error.filename
    return error.args


def rebuild(value: Any) -> BaseException:
    """Return the exception that `describe` was given, or a `RemoteError`. Never raises, whatever
    the peer has sent.
    """
    try:
        name, type_name, text, args, facts, trace = value
    except (TypeError, ValueError):
        return RemoteError("unknown", f"an error that cannot be decoded: {value!r:.200}", "")
    error = _known(name, args, facts)
    if error is None and isinstance(facts, dict) and _REJECTION in facts:
        error = _known(facts[_REJECTION], [str(text)], facts)
    if error is None:
        error = RemoteError(str(type_name), str(text), str(trace))
    if trace:
        vars(error)["__notes__"] = [f"{_ELSEWHERE}{trace}"]  # a frozen class rejects `add_note`
    return error


def _known(name: Any, args: Any, facts: Any) -> BaseException | None:
    """Return an exception of the named class, or None if this node cannot make one."""
    cls = _find(name) if isinstance(name, str) else None
    if cls is None or not isinstance(args, list) or not isinstance(facts, dict):
        return None
    try:
        is_builtin = cls.__module__ == "builtins"
        error: BaseException = builtin_base(cls).__new__(cls, *(args if is_builtin else ()))
    except (TypeError, ValueError, OverflowError):  # the class does not take these arguments
        return None
    if not is_builtin:
        error.args = tuple(args)
    for key, fact in list(facts.items())[:_FACTS_MAX]:
        if isinstance(key, str) and _is_fact(key, fact):
            vars(error)[key] = _address(fact) if key == "address" else fact
    return error


def _wire_name(cls: type[BaseException]) -> str | None:
    if cls.__module__ == "builtins":
        return cls.__name__ if cls.__name__ in _BUILTINS else None
    known = issubclass(cls, HolonError) or "__holon_error__" in cls.__dict__
    return stable_name(cls) if known else None


def _find(name: str) -> type[BaseException] | None:
    if "." not in name:
        return getattr(builtins, name) if name in _BUILTINS else None
    # Only classes that exist already: a peer must not cause an import.
    pending: list[type[BaseException]] = [HolonError, Exception]
    seen = set()
    spellings, alike = set(other_spellings(name)), None
    while pending:
        cls = pending.pop()
        if cls in seen:
            continue
        seen.add(cls)
        if _wire_name(cls) == name or name in former_names(cls):
            return cls
        if _wire_name(cls) in spellings:
            alike = cls
        pending.extend(cls.__subclasses__())
    return alike


def _is_fact(key: str, value: Any) -> bool:
    return not key.startswith("_") and isinstance(value, (*_PLAIN, Address))


def _plain(value: Any) -> Any:
    if isinstance(value, str):
        return _clean(value[:_TEXT_CHARS])
    if isinstance(value, int):
        return bool(value) if isinstance(value, bool) else int(value)
    return value if type(value) in _PLAIN else _text(value)


def _address(fact: Any) -> Any:
    try:
        return Address.parse(fact) if isinstance(fact, str) else fact
    except InvalidAddress:
        return fact


def _clean(text: str) -> str:
    """Replace the characters that UTF-8 cannot encode."""
    return text.encode("utf-8", "replace").decode()


def _text(value: object) -> str:
    try:
        return _clean(str(value)[:_TEXT_CHARS])
    except Exception as broken:  # noqa: BLE001  # a `__str__` of the user's
        return f"(str() of the error raised {type(broken).__name__})"
