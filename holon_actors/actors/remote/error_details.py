"""Converts exceptions to their *details*, a dict of plain values, and back: for stores and nodes.

Each argument and attribute is encoded by itself, so one that cannot be serialized or read does not
affect the others. An exception is restored without a call of its constructor, and never causes an
import. `error_codec` limits the classes that another node can name.

If the class of an exception is not loaded, or no longer gives the same message, the exception gets
a *stand-in*: a new subclass of the nearest loaded class, with the stored name and message.
"""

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
from holon_transports.codec.adapters import refusing_torch
from holon_transports.codec.stored import Classes, Extensions, decode, encode, extension

from holon_actors.actors.remote import error_classes
from holon_actors.errors import builtin_base
from holon_actors.util.user_errors import error_text
from holon_actors.util.values.secret_errors import without_secrets

ErrorDetails = dict[str, Any]

_DETAILS_BYTES_MAX = 1024 * 1024  # for an exception and all that it contains
# For one argument or attribute.
_PART_BYTES_MAX = 256 * 1024
_TEXT_CHARS_MAX = 100_000
_TEXT_CHARS_MIN = 200  # of a message, when the size limit is used up
_FRAMES_CHARS_MAX = 16_000
_ITEMS_MAX = 256  # arguments, attributes, notes or validation errors of one exception
_ERRORS_MAX = 1000  # exceptions that are written together, with all causes and members
_DEPTH_MAX = 8  # of exceptions within one another

# A restored exception keeps the details that it was made from in this attribute.
DETAILS = "_holon_stored"
# This key marks a reference from within an attribute back to the exception itself.
_SELF = "is_self"
_HOLON_DIRECTORY = str(Path(__file__).parent.parent.parent) + os.sep
_TRACE_NOTE = "Original traceback (most recent call last):\n"
_NOT_ATTRIBUTES = frozenset({DETAILS, "__notes__", "__suppress_context__", "__weakref__"})
_BUILT_IN_SKIPPED = frozenset({"obj", "message", "exceptions"})
# The descriptors of `BaseException` can also set the attributes of a frozen exception.
_BASE: Any = BaseException


def details_of(error: BaseException) -> ErrorDetails:
    """Return the details of any exception, up to about 1 MB."""
    return Writer().details(without_secrets(error), 0)


def restored(details: ErrorDetails) -> Exception:
    """Return the exception for stored details, with its traceback as a note."""
    return _READER.restored(details)


# --- writing ---


class Writer:
    """Makes the details of one exception and of those within it, within the limits on size.

    In its methods, `before` has the details that the exception was restored from, if any. Details
    that could not be restored are copied from there, so that storing it again loses nothing.
    """

    def __init__(self, bytes_max: int = _DETAILS_BYTES_MAX) -> None:
        self._bytes_left = bytes_max
        self._count = 0  # how many exceptions were written
        # The exceptions whose details are being written, from the outermost to the current one.
        self._open: list[BaseException] = []
        self._extensions = Extensions(extension(BaseException, "error", self._inner, restored))

    def details(self, error: BaseException, depth: int) -> ErrorDetails:
        """Return the details of an exception. A detail that raises an error is left out."""
        self._count += 1
        self._open.append(error)
        before: ErrorDetails = vars(error).get(DETAILS, {})
        if before and error_classes.STAND_IN in vars(type(error)):
            classes = before["classes"]
        else:
            classes = error_classes.identity_of(type(error))
        details: ErrorDetails = {"classes": classes, "text": self._text(error_text(error))}
        for detail_of in self._detail_writers(error):
            with suppress(Exception):  # properties and `__repr__` may raise anything
                details |= detail_of(error, before)
        with suppress(Exception):
            details |= self._related_errors(error, depth)
        self._open.pop()
        return {key: value for key, value in details.items() if value or key == "text"}

    def _detail_writers(
        self, error: BaseException
    ) -> list[Callable[[Any, ErrorDetails], ErrorDetails]]:
        """Return the methods that each add some keys to the details of `error`."""
        return [self._arguments, self._attributes, self._notes, self._problems]

    def _text(self, text: str, max_chars: int = _TEXT_CHARS_MAX) -> str:
        """Return a text as valid Unicode, without its middle if it is too long, and count its
        size.
        """
        max_chars = max(min(max_chars, self._bytes_left), _TEXT_CHARS_MIN)
        if len(text) > max_chars:
            half = max_chars // 2 - 4
            text = f"{text[:half]} [...] {text[-half:]}"
        data = text.encode("utf-8", "backslashreplace")
        self._bytes_left -= len(data)
        return data.decode()

    def _encoded(self, value: Any) -> bytes | None:
        """Return a value as bytes and count its size, or None if it is too large or unsupported."""
        try:
            with refusing_torch():  # A tensor stays text, as reading an error imports nothing.
                data = encode(value, self._extensions, min(self._bytes_left, _PART_BYTES_MAX))
        except CodecError:
            return None
        self._bytes_left -= len(data or b"")
        return data

    def _part(self, value: Any) -> bytes | list[str]:
        """Return a value as bytes, or else as its `str`, its `repr` and the name of its class."""
        if isinstance(value, _Described):
            return [str(value), repr(value), type(value).__name__]
        data = self._encoded(value)
        if data:
            return data
        return [
            self._text(error_text(value)),
            self._text(repr(value), _FRAMES_CHARS_MAX),
            type(value).__name__,
        ]

    def _within_limits(self, items: Any) -> Iterator[Any]:
        for count, item in enumerate(items):
            if count >= _ITEMS_MAX or self._bytes_left <= 0:
                return
            yield item

    def _inner(self, error: BaseException) -> ErrorDetails:
        """Return the details of an exception that is within an argument or an attribute."""
        # Django's `ValidationError` contains itself, in its `error_list`.
        if error is self._open[-1]:
            return {"classes": error_classes.identity_of(type(error)), "text": "", _SELF: True}
        if not self._may_add(error, len(self._open)):
            raise CodecError("too many exceptions within one another")
        return self.details(error, len(self._open))

    def _may_add(self, error: BaseException, depth: int) -> bool:
        """Return whether a nested exception is within the limits, and does not form a cycle."""
        is_open = any(error is outer_error for outer_error in self._open)
        return not is_open and depth < _DEPTH_MAX and self._count < _ERRORS_MAX

    def _arguments(self, error: BaseException, before: ErrorDetails) -> ErrorDetails:
        error_classes.allow_attribute_types(type(error))
        if isinstance(error, BaseExceptionGroup):
            return {"title": self._text(error.message)}
        args = _BASE.args.__get__(error)
        stored_parts = before.get("args", ())
        parts = []
        for index, arg in enumerate(self._within_limits(args)):
            if isinstance(arg, _Described) and index < len(stored_parts):
                parts.append(stored_parts[index])
            else:
                parts.append(self._part(arg))
        return {"args": parts}

    def _attributes(self, error: BaseException, before: ErrorDetails) -> ErrorDetails:
        values = dict(vars(error))
        cls: type = type(error)
        for name, slot in _slots_of(cls).items():
            with suppress(AttributeError):
                value = slot.__get__(error)
                if value is not None or slot.__objclass__.__module__ != "builtins":
                    values[name] = value
        if _is_django_validation_error(error) and "message" in values:
            values |= self._django_message(error)
        attributes = dict(before.get("unread", {}))
        for name, value in self._within_limits(values.items()):
            if not self._is_kept(error, name):
                continue
            data = self._attribute(value)
            if data is not None:
                attributes[self._text(name)] = data
        return {"attributes": attributes}

    def _is_kept(self, error: BaseException, name: str) -> bool:
        return name not in _NOT_ATTRIBUTES

    def _attribute(self, value: Any) -> bytes | None:
        data = self._encoded(value)
        if data is None and isinstance(value, Enum) and isinstance(value, int | str):
            # No hint names the class of the enum, but such a member is equal to its plain value.
            return self._encoded(value.value)
        return data

    def _django_message(self, error: Any) -> dict[str, Any]:
        """Return the `message` and `params` of a Django `ValidationError` in a form to store.

        The message is filled in, as it may be a lazy string whose plural depends on `params`. Its
        `%` are doubled, as Django fills it in again whenever it is read. A parameter that cannot be
        encoded, such as a model instance, becomes its text.
        """
        (text,) = error.messages
        if not error.params or not isinstance(error.params, dict):
            return {"message": self._text(text), "params": None}
        params = {key: self._or_text(value) for key, value in error.params.items()}
        return {"message": text.replace("%", "%%"), "params": params}

    def _or_text(self, value: Any) -> Any:
        return value if self._encoded(value) else self._text(error_text(value))

    def _notes(self, error: BaseException, before: ErrorDetails) -> ErrorDetails:
        notes = [str(note) for note in getattr(error, "__notes__", ())]
        plain_notes = [note for note in notes if not note.startswith(_TRACE_NOTE)]
        frames = ""
        if self._bytes_left > 0:
            frames = _frames_of(error) + before.get("frames", "")
        return {
            "frames": self._text(frames, _FRAMES_CHARS_MAX),
            "notes": [self._text(note) for note in self._within_limits(plain_notes)],
        }

    def _problems(self, error: Any, before: ErrorDetails) -> ErrorDetails:
        """Return the content of pydantic's `ValidationError`, which has no attributes."""
        if "problems" in before:
            return {"title": before.get("title"), "problems": before["problems"]}
        if not _is_validation_error(type(error)):
            return {}
        shows_input = "input_value=" in str(error)
        problems = [
            self._problem(problem, shows_input=shows_input)
            for problem in self._within_limits(error.errors())
        ]
        return {"title": self._text(error.title), "problems": problems}

    def _problem(self, problem: dict[str, Any], *, shows_input: bool) -> list[Any]:
        kind = self._text(problem["type"])
        location = [step if type(step) is int else self._text(step) for step in problem["loc"]]
        message = self._text(problem["msg"])
        input_part = self._part(problem["input"]) if shows_input else None
        context = {key: self._part(value) for key, value in problem.get("ctx", {}).items()}
        return [kind, location, message, input_part, context]

    def _related_errors(self, error: BaseException, depth: int) -> ErrorDetails:
        """Return the details of the members of a group, and of the cause or context."""
        related: ErrorDetails = {}
        if isinstance(error, BaseExceptionGroup):
            related["members"] = [
                self.details(member, depth + 1)
                for member in _distinct_first(error.exceptions)
                if self._may_add(member, depth // 2)
            ]
        link = "cause"
        linked_error = error.__cause__
        if linked_error is None and not error.__suppress_context__:
            link = "context"
            linked_error = error.__context__
        if linked_error is not None and self._may_add(linked_error, depth + 1):
            related[link] = self.details(linked_error, depth + 1)
        return related


def _distinct_first(members: tuple[BaseException, ...]) -> list[BaseException]:
    """Return the members of a group. If not all are kept, one of each class comes first."""
    if len(members) < _ERRORS_MAX // 2:
        return list(members)
    classes: set[type] = set()
    first_of_their_class = []
    further_members = []
    for member in members:
        if type(member) in classes:
            further_members.append(member)
        else:
            classes.add(type(member))
            first_of_their_class.append(member)
    return first_of_their_class + further_members


@lru_cache(256)
def _slots_of(cls: type) -> dict[str, Any]:
    """Return the descriptors of attributes that are not in `__dict__`, such as `errno`."""
    slots: dict[str, Any] = {}
    for base in reversed(cls.__mro__):
        skipped_names = _BUILT_IN_SKIPPED if base.__module__ == "builtins" else ()
        slots |= {
            name: slot
            for name, slot in vars(base).items()
            if type(slot) is MemberDescriptorType and name not in skipped_names
        }
    return slots


def _is_validation_error(cls: type) -> bool:
    return issubclass(cls, getattr(sys.modules.get("pydantic_core"), "ValidationError", ()))


def _is_django_validation_error(error: BaseException) -> bool:
    base = getattr(sys.modules.get("django.core.exceptions"), "ValidationError", None)
    return base is not None and isinstance(error, base)


# --- reading ---


class _Described(str):  # noqa: SLOT000  # Its instances need a `__dict__`.
    """Replaces an argument that could not be stored, and has the same `str` and `repr`."""

    repr_text: str

    def __repr__(self) -> str:
        return self.repr_text

    def __reduce__(self) -> tuple[Any, ...]:
        return _rebuild_description, ([str(self), self.repr_text, type(self).__name__],)


@lru_cache(256)
def _described_class(name: str) -> type[_Described]:
    return type(name, (_Described,), {})


def _rebuild_description(part: list[str]) -> _Described:
    text, repr_text, class_name = part
    described = _described_class(class_name)(text)
    described.repr_text = repr_text
    return described


class Reader:
    """Makes exceptions from details. `classes` are those that arguments and attributes may have."""

    def __init__(self, classes: Classes = "all") -> None:
        self._classes = classes
        self._extensions = Extensions(extension(BaseException, "error", details_of, self.restored))

    def restored(self, details: ErrorDetails) -> Exception:
        """Return the exception for `details`, with its notes, members and causes."""
        members = [self.restored(member) for member in details.get("members", ())]
        error = self._of_best_class(details, members)
        notes = list(details.get("notes", ()))
        if "frames" in details:
            notes.append(_TRACE_NOTE + details["frames"].rstrip("\n"))
        if notes:
            vars(error)["__notes__"] = notes
        for link in details.keys() & {"cause", "context"}:
            getattr(_BASE, f"__{link}__").__set__(error, self.restored(details[link]))
        return error

    def _of_best_class(self, details: ErrorDetails, members: list[Exception]) -> Exception:
        """Return the exception as one of its own class, or of the nearest base that is loaded."""
        identity = details["classes"]
        for index in range(len(identity)):
            base = error_classes.find_class(identity[index:])
            if base is not None and Exception in base.__mro__:
                error = self._of_class(base, details, members, is_own=index == 0)
                if error is not None:
                    return error
        fallback_base = ExceptionGroup if members else Exception
        return self._instantiate(_stand_in_for(details, fallback_base), details, members)

    def _of_class(
        self, cls: type, details: ErrorDetails, members: list[Exception], *, is_own: bool
    ) -> Exception | None:
        """Return an exception of its own class if that keeps its message, or else a stand-in."""
        error = None
        if is_own:
            with suppress(Exception):  # The user's class may raise anything.
                error = self._instantiate(cls, details, members)
        if error is None or not _is_intact(error, details):
            with suppress(Exception):  # The class may allow no subclasses.
                error = self._instantiate(_stand_in_for(details, cls), details, members)
        return error

    def _instantiate(self, cls: Any, details: ErrorDetails, members: list[Exception]) -> Exception:
        """Make an exception of `cls` without its constructor, and set the stored attributes. Those
        that cannot be decoded stay in its details as "unread".
        """
        error_classes.allow_attribute_types(cls)
        error = self._with_arguments(cls, details, members)
        slots = _slots_of(cls)
        unread = {}
        for name, data in details.get("attributes", {}).items():
            extensions = self._within(error) if _SELF.encode() in data else self._extensions
            try:
                value = decode(data, extensions, self._classes)
                if name in slots:
                    slots[name].__set__(error, value)
                else:
                    vars(error)[name] = value
            except CodecError, AttributeError, TypeError:
                unread[name] = data
        vars(error)[DETAILS] = {**details, "unread": unread}
        return error

    def _with_arguments(
        self, cls: Any, details: ErrorDetails, members: list[Exception]
    ) -> Exception:
        error: Exception
        if issubclass(cls, BaseExceptionGroup):
            error = BaseExceptionGroup.__new__(cls, details.get("title", ""), members)
            _BASE.args.__set__(error, (details.get("title", ""), members))
        elif _is_validation_error(cls):
            error = self._validation_error(cls, details)
            _BASE.args.__set__(error, ())
        else:
            try:
                error = builtin_base(cls).__new__(cls)
            except TypeError:  # A class of an extension module needs its own `__new__`.
                error = cls.__new__(cls)
            _BASE.args.__set__(error, tuple(map(self._value_of, details.get("args", ()))))
        return error

    def _value_of(self, part: bytes | list[str]) -> Any:
        if not isinstance(part, bytes):
            return _rebuild_description(part)
        try:
            return decode(part, self._extensions, self._classes)
        except CodecError:
            return _rebuild_description(["<unreadable>", "<unreadable>", "object"])

    def _within(self, error: Exception) -> Extensions:
        """Return the extensions for an attribute that refers back to its own exception."""

        def inner(details: ErrorDetails) -> Exception:
            return error if _SELF in details else self.restored(details)

        return Extensions(extension(BaseException, "error", details_of, inner))

    def _validation_error(self, cls: Any, details: ErrorDetails) -> Exception:
        problems = details.get("problems", ())
        hide_input = any(input_part is None for _, _, _, input_part, _ in problems)
        lines = [self._line(cls, problem) for problem in problems]
        error: Exception = cls.from_exception_data(
            details.get("title", ""), lines, hide_input=hide_input
        )
        return error

    def _line(self, cls: Any, problem: list[Any]) -> dict[str, Any]:
        """Return a stored problem in the form that pydantic's `from_exception_data` takes."""
        kind, location, message, input_part, context = problem
        values = {key: self._value_of(part) for key, part in context.items()}
        input_value = self._value_of(input_part) if input_part else input_part
        line = {"type": kind, "loc": tuple(location), "input": input_value, "ctx": values}
        with suppress(KeyError, TypeError):  # pydantic raises these for a kind that is not its own.
            if cls.from_exception_data("", [line]).errors()[0]["msg"] == message:
                return line
        custom = sys.modules["pydantic_core"].PydanticCustomError(kind, message, values or None)
        return {**line, "type": custom}


_READER = Reader()


def _stand_in_for(details: ErrorDetails, base: type) -> type:
    name, qualified, _ = details["classes"][0]
    # The stored module of a script has the file in parentheses, as in `__main__(app)`.
    module, _, _ = name.removesuffix(f".{qualified}").partition("(")
    return _stand_in(base, module, qualified)


def _is_intact(error: Exception, details: ErrorDetails) -> bool:
    """Return whether an exception works without the attributes that it has lost."""
    try:
        # This raises for urllib's `HTTPError`, which looks up attributes in its lost response.
        hasattr(error, "__notes__")
        return bool(str(error) == details["text"])
    except Exception:  # noqa: BLE001  # The user's class may raise anything.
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
        "__str__": lambda self: vars(self).get(DETAILS, {}).get("text", ""),
        "__repr__": lambda self: f"{type(self).__name__}({str(self)!r})",
        "__reduce__": lambda self: (restored, (details_of(self),)),
    }
    _, _, class_name = qualified.rpartition(".")
    return type(class_name, (base,), namespace)


def _frames_of(error: BaseException) -> str:
    """Return the text of an error's traceback. Holon's own frames are left out, except the
    one in which the error was first raised.
    """
    frames = traceback.extract_tb(error.__traceback__)
    user_frames = [
        frame for frame in frames[:-1] if not frame.filename.startswith(_HOLON_DIRECTORY)
    ]
    if frames and frames[-1].filename.startswith(_HOLON_DIRECTORY) and _was_stored(error):
        return "".join(traceback.format_list(user_frames))
    return "".join(traceback.format_list([*user_frames, *frames[-1:]]))


def _was_stored(error: BaseException) -> bool:
    notes = getattr(error, "__notes__", ())
    return any(isinstance(note, str) and note.startswith(_TRACE_NOTE) for note in notes)
