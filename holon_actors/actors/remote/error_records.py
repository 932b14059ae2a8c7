"""Converts exceptions to *records*, dicts of plain values, and back: for stores and nodes.

Each argument and attribute in a record is encoded by itself, so one that cannot be serialized or
read does not affect the others. An exception is restored without a call of its constructor, and
never causes an import. `error_codec` limits the classes that another node can name.
"""

from __future__ import annotations

import os
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import Enum
from functools import lru_cache
from pathlib import Path
from types import MemberDescriptorType
from typing import Any, NoReturn

from holon_transports import CodecError
from holon_transports.codec.stored import Classes, Extensions, decode, encode, extension

from holon_actors.actors.remote import error_classes
from holon_actors.errors import builtin_base
from holon_actors.util.user_errors import error_text
from holon_actors.util.values.secret_errors import without_secrets

ErrorRecord = dict[str, Any]

_DETAILS_BYTES_MAX = 1024 * 1024  # for an exception and all that it contains
_PART_BYTES_MAX = 256 * 1024
_TEXT_CHARS_MAX = 100_000
_TEXT_CHARS_MIN = 200  # of a message, when the size limit is used up
_FRAMES_CHARS_MAX = 16_000
_ITEMS_MAX = 256  # arguments, attributes, notes or validation errors of one exception
_ERRORS_MAX = 1000
_DEPTH_MAX = 8

RECORD = "_holon_stored"  # in a restored exception: the record that it was made from
_SELF = "is_self"  # in a record that stands for the exception in whose attribute it is
_OWN_FILES = str(Path(__file__).parents[2]) + os.sep
_TRACE_NOTE = "Original traceback (most recent call last):\n"
_NOT_ATTRIBUTES = frozenset({RECORD, "__notes__", "__suppress_context__", "__weakref__"})
_BUILT_IN_SKIPPED = frozenset({"obj", "message", "exceptions"})
_BASE: Any = BaseException  # its descriptors also set the attributes of frozen exceptions


def record_of(error: BaseException) -> ErrorRecord:
    """Return the record of any exception. Details beyond about 1 MB are left out."""
    return Writer().record(without_secrets(error), 0)


def restored(record: ErrorRecord) -> Exception:
    """Return the exception of a stored record, with its traceback as a note."""
    return _READER.restored(record)


# --- writing ---


class Writer:
    """Makes the records of one exception and of those within it, within the limits on size."""

    def __init__(self, bytes_max: int = _DETAILS_BYTES_MAX) -> None:
        self._bytes_left = bytes_max
        self._count = 0
        self._open: list[BaseException] = []  # from the outermost to the current one
        self._extensions = Extensions(extension(BaseException, "error", self._inner, restored))

    def record(self, error: BaseException, depth: int) -> ErrorRecord:
        """Return the record of an exception. A detail that raises an error is left out."""
        self._count += 1
        self._open.append(error)
        before: ErrorRecord = vars(error).get(RECORD, {})
        is_stand_in = error_classes.STAND_IN in vars(type(error)) and before
        record: ErrorRecord = {
            "classes": before["classes"] if is_stand_in else error_classes.identity_of(type(error)),
            "text": self._text(error_text(error)),
        }
        for add in self._details(error):
            with suppress(Exception):  # properties and `__repr__` may raise anything
                record |= add(error, before)
        with suppress(Exception):
            record |= self._others(error, depth)
        self._open.pop()
        return {key: item for key, item in record.items() if item or key == "text"}

    def _details(self, error: BaseException) -> list[Callable[[Any, ErrorRecord], ErrorRecord]]:
        return [self._arguments, self._attributes, self._notes, self._problems]

    def _text(self, text: str, max_chars: int = _TEXT_CHARS_MAX) -> str:
        max_chars = max(min(max_chars, self._bytes_left), _TEXT_CHARS_MIN)
        if len(text) > max_chars:
            text = f"{text[: max_chars // 2 - 4]} [...] {text[-(max_chars // 2 - 4) :]}"
        data = text.encode("utf-8", "backslashreplace")
        self._bytes_left -= len(data)
        return data.decode()

    def _encoded(self, value: Any) -> bytes | None:
        try:
            data = encode(value, self._extensions, min(self._bytes_left, _PART_BYTES_MAX))
        except CodecError:
            return None
        self._bytes_left -= len(data or b"")
        return data

    def _part(self, value: Any) -> bytes | list[str]:
        """Return a value as bytes, or else as its `str`, its `repr` and the name of its class."""
        if isinstance(value, _Described):
            return [str(value), repr(value), type(value).__name__]
        return self._encoded(value) or [
            self._text(error_text(value)),
            self._text(repr(value), _FRAMES_CHARS_MAX),
            type(value).__name__,
        ]

    def _within_limits(self, items: Any) -> Iterator[Any]:
        for count, item in enumerate(items):
            if count >= _ITEMS_MAX or self._bytes_left <= 0:
                return
            yield item

    def _inner(self, error: BaseException) -> ErrorRecord:
        if error is self._open[-1]:  # as in the `error_list` of Django's `ValidationError`
            return {"classes": error_classes.identity_of(type(error)), "text": "", _SELF: True}
        if not self._may_add(error, len(self._open)):
            raise CodecError("too many exceptions within one another")
        return self.record(error, len(self._open))

    def _may_add(self, error: BaseException, depth: int) -> bool:
        is_open = any(error is each for each in self._open)
        return not is_open and depth < _DEPTH_MAX and self._count < _ERRORS_MAX

    def _arguments(self, error: BaseException, before: ErrorRecord) -> ErrorRecord:
        error_classes.allow_attribute_types(type(error))
        if isinstance(error, BaseExceptionGroup):
            return {"title": self._text(error.message)}
        args = _BASE.args.__get__(error)
        stored = before.get("args", ())
        parts = [
            stored[at] if isinstance(arg, _Described) and at < len(stored) else self._part(arg)
            for at, arg in enumerate(self._within_limits(args))
        ]
        return {"args": parts}

    def _attributes(self, error: BaseException, before: ErrorRecord) -> ErrorRecord:
        values = dict(vars(error))
        cls: type = type(error)
        for name, slot in _slots_of(cls).items():
            with suppress(AttributeError):
                value = slot.__get__(error)
                if value is not None or slot.__objclass__.__module__ != "builtins":
                    values[name] = value
        if _is_django_validation_error(error) and "message" in values:
            values |= self._django_message(error)
        found = dict(before.get("unread", {}))
        for name, value in self._within_limits(values.items()):
            if self._is_kept(error, name) and (data := self._attribute(value)) is not None:
                found[self._text(name)] = data
        return {"attributes": found}

    def _is_kept(self, error: BaseException, name: str) -> bool:
        return name not in _NOT_ATTRIBUTES

    def _attribute(self, value: Any) -> bytes | None:
        data = self._encoded(value)
        if data is None and isinstance(value, Enum) and isinstance(value, int | str):
            return self._encoded(value.value)  # no hint names its class, but this is equal to it
        return data

    def _django_message(self, error: Any) -> dict[str, Any]:
        """Return `message` filled in, as it may be a lazy string whose plural depends on `params`.
        Those may have model instances. Django applies `%` again whenever it reads the message.
        """
        (text,) = error.messages
        if not error.params or not isinstance(error.params, dict):
            return {"message": self._text(text), "params": None}
        params = {key: self._or_text(each) for key, each in error.params.items()}
        return {"message": text.replace("%", "%%"), "params": params}

    def _or_text(self, value: Any) -> Any:
        return value if self._encoded(value) else self._text(error_text(value))

    def _notes(self, error: BaseException, before: ErrorRecord) -> ErrorRecord:
        notes = [str(note) for note in getattr(error, "__notes__", ())]
        own = [note for note in notes if not note.startswith(_TRACE_NOTE)]
        frames = ""
        if self._bytes_left > 0:
            frames = _frames_of(error) + before.get("frames", "")
        return {
            "frames": self._text(frames, _FRAMES_CHARS_MAX),
            "notes": [self._text(note) for note in self._within_limits(own)],
        }

    def _problems(self, error: Any, before: ErrorRecord) -> ErrorRecord:
        """Return the content of pydantic's `ValidationError`, which has no attributes."""
        if "problems" in before:
            return {"title": before.get("title"), "problems": before["problems"]}
        if not _is_validation_error(type(error)):
            return {}
        shows_input = "input_value=" in str(error)
        problems = [
            [
                self._text(each["type"]),
                [step if type(step) is int else self._text(step) for step in each["loc"]],
                self._text(each["msg"]),
                self._part(each["input"]) if shows_input else None,
                {key: self._part(item) for key, item in each.get("ctx", {}).items()},
            ]
            for each in self._within_limits(error.errors())
        ]
        return {"title": self._text(error.title), "problems": problems}

    def _others(self, error: BaseException, depth: int) -> ErrorRecord:
        found: ErrorRecord = {}
        if isinstance(error, BaseExceptionGroup):
            found["members"] = [
                self.record(member, depth + 1)
                for member in _distinct_first(error.exceptions)
                if self._may_add(member, depth // 2)
            ]
        link = "cause"
        other = error.__cause__
        if other is None and not error.__suppress_context__:
            link = "context"
            other = error.__context__
        if other is not None and self._may_add(other, depth + 1):
            found[link] = self.record(other, depth + 1)
        return found


def _distinct_first(members: tuple[BaseException, ...]) -> list[BaseException]:
    """Return the members of a group. If not all are kept, one of each class comes first."""
    if len(members) < _ERRORS_MAX // 2:
        return list(members)
    firsts = {type(member): at for at, member in reversed(list(enumerate(members)))}
    order = sorted(range(len(members)), key=lambda at: firsts[type(members[at])] != at)
    return [members[at] for at in order]


@lru_cache(256)
def _slots_of(cls: type) -> dict[str, Any]:
    """Return the descriptors of attributes that are not in `__dict__`, such as `errno`."""
    return {
        name: slot
        for base in reversed(cls.__mro__)
        for name, slot in vars(base).items()
        if type(slot) is MemberDescriptorType
        if base.__module__ != "builtins" or name not in _BUILT_IN_SKIPPED
    }


def _is_validation_error(cls: type) -> bool:
    return issubclass(cls, getattr(sys.modules.get("pydantic_core"), "ValidationError", ()))


def _is_django_validation_error(error: BaseException) -> bool:
    base = getattr(sys.modules.get("django.core.exceptions"), "ValidationError", None)
    return base is not None and isinstance(error, base)


# --- reading ---


class _Described(str):  # noqa: SLOT000  # it has an attribute
    """Replaces an argument that could not be stored. It prints as that did."""

    shown: str

    def __repr__(self) -> str:
        return self.shown

    def __reduce__(self) -> tuple[Any, ...]:
        return _described, ([str(self), self.shown, type(self).__name__],)


@lru_cache(256)
def _described_class(name: str) -> type[_Described]:
    return type(name, (_Described,), {})


def _described(part: list[str]) -> _Described:
    described = _described_class(part[2])(part[0])
    described.shown = part[1]
    return described


class Reader:
    """Makes exceptions from records. `classes` are those that arguments and attributes may have."""

    def __init__(self, classes: Classes = "all") -> None:
        self._classes = classes
        self._extensions = Extensions(extension(BaseException, "error", record_of, self.restored))

    def restored(self, record: ErrorRecord) -> Exception:
        """Return the exception of a record, with its notes, members and causes."""
        members = [self.restored(member) for member in record.get("members", ())]
        error = self._of_best_class(record, members)
        notes = list(record.get("notes", ()))
        if "frames" in record:
            notes.append(_TRACE_NOTE + record["frames"].rstrip("\n"))
        if notes:
            vars(error)["__notes__"] = notes
        for link in record.keys() & {"cause", "context"}:
            getattr(_BASE, f"__{link}__").__set__(error, self.restored(record[link]))
        return error

    def _of_best_class(self, record: ErrorRecord, members: list[Exception]) -> Exception:
        """Return the exception as one of its own class, or of the nearest base that is loaded."""
        identity = record["classes"]
        for at in range(len(identity)):
            base = error_classes.find_class(identity[at:])
            if base is not None and Exception in base.__mro__:
                error = self._of_class(base, record, members, is_own=at == 0)
                if error is not None:
                    return error
        last = ExceptionGroup if members else Exception
        return self._made(_stand_in_for(record, last), record, members)

    def _of_class(
        self, cls: type, record: ErrorRecord, members: list[Exception], *, is_own: bool
    ) -> Exception | None:
        """Return an exception of its own class if that keeps its message, or else a stand-in."""
        error = None
        with suppress(Exception):  # of the user's class
            error = self._made(cls, record, members) if is_own else None
        if error is None or not _is_intact(error, record):
            with suppress(Exception):  # it may allow no subclasses
                error = self._made(_stand_in_for(record, cls), record, members)
        return error

    def _made(self, cls: Any, record: ErrorRecord, members: list[Exception]) -> Exception:
        error_classes.allow_attribute_types(cls)
        error = self._with_arguments(cls, record, members)
        slots = _slots_of(cls)
        unread = {}
        for name, data in record.get("attributes", {}).items():
            extensions = self._within(error) if _SELF.encode() in data else self._extensions
            try:
                value = decode(data, extensions, self._classes)
                if name in slots:
                    slots[name].__set__(error, value)
                else:
                    vars(error)[name] = value
            except (CodecError, AttributeError, TypeError):
                unread[name] = data
        vars(error)[RECORD] = {**record, "unread": unread}
        return error

    def _with_arguments(self, cls: Any, record: ErrorRecord, members: list[Exception]) -> Exception:
        error: Exception
        if issubclass(cls, BaseExceptionGroup):
            error = BaseExceptionGroup.__new__(cls, record.get("title", ""), members)
            _BASE.args.__set__(error, (record.get("title", ""), members))
        elif _is_validation_error(cls):
            error = self._validation_error(cls, record)
            _BASE.args.__set__(error, ())
        else:
            try:
                error = builtin_base(cls).__new__(cls)
            except TypeError:  # a class of an extension module
                error = cls.__new__(cls)
            _BASE.args.__set__(error, tuple(map(self._value_of, record.get("args", ()))))
        return error

    def _value_of(self, part: bytes | list[str]) -> Any:
        if not isinstance(part, bytes):
            return _described(part)
        try:
            return decode(part, self._extensions, self._classes)
        except CodecError:
            return _described(["<unreadable>", "<unreadable>", "object"])

    def _within(self, error: Exception) -> Extensions:
        def inner(record: ErrorRecord) -> Exception:
            return error if _SELF in record else self.restored(record)

        return Extensions(extension(BaseException, "error", record_of, inner))

    def _validation_error(self, cls: Any, record: ErrorRecord) -> Exception:
        problems = record.get("problems", ())
        hide_input = any(given is None for _, _, _, given, _ in problems)
        lines = [self._line(cls, problem) for problem in problems]
        error: Exception = cls.from_exception_data(
            record.get("title", ""), lines, hide_input=hide_input
        )
        return error

    def _line(self, cls: Any, problem: list[Any]) -> dict[str, Any]:
        kind, place, message, given, context = problem
        values = {key: self._value_of(part) for key, part in context.items()}
        given = given and self._value_of(given)
        line = {"type": kind, "loc": tuple(place), "input": given, "ctx": values}
        with suppress(KeyError, TypeError):  # not a type of pydantic's own
            if cls.from_exception_data("", [line]).errors()[0]["msg"] == message:
                return line
        custom = sys.modules["pydantic_core"].PydanticCustomError(kind, message, values or None)
        return {**line, "type": custom}


_READER = Reader()


def _stand_in_for(record: ErrorRecord, base: type) -> type:
    name, qualified, _ = record["classes"][0]
    return _stand_in(base, name.removesuffix(f".{qualified}").partition("(")[0], qualified)


def _is_intact(error: Exception, record: ErrorRecord) -> bool:
    """Return whether an exception works without the attributes that it has lost."""
    try:
        hasattr(error, "__notes__")  # urllib's `HTTPError` looks it up in its response
        return bool(str(error) == record["text"])
    except Exception:  # noqa: BLE001  # of the user's class
        return False


def _no_attribute(error: Exception, name: str) -> NoReturn:
    raise AttributeError(f"the stored {type(error).__name__} has no attribute {name!r}")


@lru_cache(1024)
def _stand_in(base: type, module: str, qualified: str) -> type:
    """Return a subclass with the name of a stored class, whose `str` is the stored message."""
    namespace = {
        error_classes.STAND_IN: True,
        "__module__": module,
        "__qualname__": qualified,
        "__getattr__": _no_attribute,
        "__str__": lambda self: vars(self).get(RECORD, {}).get("text", ""),
        "__repr__": lambda self: f"{type(self).__name__}({str(self)!r})",
        "__reduce__": lambda self: (restored, (record_of(self),)),
    }
    return type(qualified.rpartition(".")[2], (base,), namespace)


def _frames_of(error: BaseException) -> str:
    """Return the text of an error's traceback. Holon's own frames are left out, except the
    one in which the error was first raised.
    """
    frames = traceback.extract_tb(error.__traceback__)
    others = [frame for frame in frames[:-1] if not frame.filename.startswith(_OWN_FILES)]
    if frames and frames[-1].filename.startswith(_OWN_FILES) and _was_stored(error):
        return "".join(traceback.format_list(others))
    return "".join(traceback.format_list([*others, *frames[-1:]]))


def _was_stored(error: BaseException) -> bool:
    notes = getattr(error, "__notes__", ())
    return any(isinstance(note, str) and note.startswith(_TRACE_NOTE) for note in notes)
