"""Keeps the field numbers that clients were built with, in a *lock file* that users commit.

Without a lock file, fields are numbered in their order, so a new parameter could renumber the
others. The file lists each protobuf message with an *entry* for every field that it ever had: the
field's name, number and type. A field keeps its number, and the number of a removed field is
reserved.

A message is recognized by the fields that lead to it from a method, so its class may be renamed.
Its *former* name is the one that it has in the file. If one class now stands where two different
messages stood, they are *merged*, provided that their numbers agree.
"""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ConfigDict, Field, ValidationError, model_validator

from holon_actors.errors import ConfigError
from holon_actors.integrations.grpc.proto_text import field_type
from holon_actors.util.atomic_files import replace_file

FORMAT = "holon.proto-lock/1"
# This stands for a message in the type of a field, so that renaming a class changes no type.
_MESSAGE = "message"
_OF_PROTOBUF = range(19_000, 20_000)  # field numbers that protobuf reserves for itself
_HINT = "restore it from version control"


class _Strict(BaseModel):
    model_config = ConfigDict(strict=True, extra="forbid")


class _Field(_Strict):
    name: str
    number: int = Field(ge=1, lt=2**29)
    type: str
    message: str = ""  # the name of the message in the field's type, if there is one
    removed: bool = False


class _Content(_Strict):
    format: str
    methods: dict[str, str]  # "unary" or "stream"
    messages: dict[str, list[_Field]]

    @model_validator(mode="after")
    def _is_consistent(self) -> _Content:
        for name, fields in self.messages.items():
            numbers = [field.number for field in fields]
            names = [field.name for field in fields if not field.removed]
            if len(set(numbers)) < len(numbers) or len(set(names)) < len(names):
                raise ValueError(f"message {name} has a number or a name twice")
            for field in fields:
                if field.number in _OF_PROTOBUF or (field.message or name) not in self.messages:
                    raise ValueError(f"field {name}.{field.name} is invalid")
        for name in self.methods:
            if not {f"{name}Request", f"{name}Reply"} <= self.messages.keys():
                raise ValueError(f"the messages of method {name} are missing")
        return self


class ProtoLock:
    """The content of a lock file, which is empty if there is no file yet. All methods raise
    `ConfigError`.
    """

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self._path = Path(path)
        self._before = self._read()  # the file as it was read
        self._after = self._before.model_copy(deep=True)  # the file as `save` will write it
        # The former name of each message that was numbered, or None for a new one.
        self._former: dict[str, str | None] = {}
        # Pairs of a message and a second former message that it replaces.
        self._merged: list[tuple[str, str]] = []

    def _error(self, reason: str) -> ConfigError:
        return ConfigError(f"proto lock {str(self._path)!r}: {reason}")

    def _read(self) -> _Content:
        try:
            value = json.loads(self._path.read_bytes())  # This detects UTF-8, UTF-16 and UTF-32.
        except FileNotFoundError:
            return _Content(format=FORMAT, methods={}, messages={})
        except OSError as error:
            raise self._error(f"cannot be read: {error.strerror}") from None
        except (ValueError, RecursionError) as error:
            raise self._error(f"the file is damaged ({error}); {_HINT}") from None
        written = value.get("format") if isinstance(value, dict) else None
        if written != FORMAT and str(written).startswith(FORMAT.rstrip("1")):
            raise self._error(f"its format {written} needs a newer version of Holon")
        try:
            if written != FORMAT:
                raise self._error(f"the file is damaged, or no proto lock; {_HINT}")
            return _Content.model_validate(value)
        except ValidationError as error:
            first = error.errors()[0]
            where = ".".join(map(str, first["loc"]))
            raise self._error(f"the file is damaged ({where}: {first['msg']}); {_HINT}") from None

    def number(self, file: Any) -> None:
        """Give the fields of a `FileDescriptorProto` their numbers. The file on disk stays as it
        is.
        """
        prefix = f".{file.package}."
        messages = dict(_messages_in(file.message_type, ""))
        for method in file.service[0].method:
            kind = "stream" if method.server_streaming else "unary"
            if self._before.methods.get(method.name, kind) != kind:
                raise self._error(f"flow {method.name} cannot become {kind}: give it a new name")
            self._after.methods[method.name] = kind
            for name in (f"{method.name}Request", f"{method.name}Reply"):
                self._number(name, None, messages, prefix)
        for name, second in self._merged:  # `_merge` may append to this list.
            self._merge(name, second)
        self._keep_displaced()
        # Reserve the numbers of removed fields.
        for name in self._former:
            del messages[name].reserved_range[:]
            for entry in self._after.messages[name]:
                if entry.removed:
                    messages[name].reserved_range.add(start=entry.number, end=entry.number + 1)

    def _number(self, name: str, former: str | None, messages: dict[str, Any], prefix: str) -> None:
        """Number the fields of the message `name`, and then those of the messages within it.

        `former` is the message that the lock file has in this place, whose numbers are kept.
        `messages` has all current messages by name, and `prefix` is the package in front of their
        full names.
        """
        if name in self._former:
            self._note_merge(name, former)
            return
        if not former:
            former = name if name in self._before.messages else None
        self._former[name] = former
        message = messages[name]
        entries = []
        if former is not None:
            entries = [entry.model_copy() for entry in self._before.messages[former]]
        # The messages in the types of the fields, each with its former name.
        inner: list[tuple[str, str | None]] = []
        used_numbers = []
        for field in message.field:
            kind, target = field_type(message, field, _MESSAGE)
            entry = self._entry_of(entries, name, field.name, kind)
            if target:
                inner.append((target.removeprefix(prefix), entry.message or None))
            entry.message = target.removeprefix(prefix)
            field.number = entry.number
            used_numbers.append(entry.number)
        for entry in entries:
            entry.removed = entry.number not in used_numbers
        self._after.messages[name] = entries
        # Number the messages of old fields first, because a new field may have the same class as an
        # old one.
        for inner_name, inner_former in sorted(inner, key=lambda pair: pair[1] is None):
            self._number(inner_name, inner_former, messages, prefix)

    def _entry_of(self, entries: list[_Field], message: str, name: str, kind: str) -> _Field:
        """Return the entry of a field, which is added to `entries` if the field is new."""
        for entry in sorted(entries, key=lambda entry: entry.removed):
            if entry.name == name and entry.type == kind:
                return entry
            if entry.name == name and not entry.removed:
                raise self._error(
                    f"field {message}.{name} has changed its type from {entry.type} to {kind},"
                    " which existing clients would misread: restore the type, or rename the field"
                )
        number = max((entry.number for entry in entries), default=0) + 1
        if number in _OF_PROTOBUF:
            number = _OF_PROTOBUF.stop
        entries.append(_Field(name=name, number=number, type=kind))
        return entries[-1]

    def _note_merge(self, name: str, second: str | None) -> None:
        """Note for `_merge` that the message `name` also replaces the former message `second`."""
        if second and second != self._former[name] and (name, second) not in self._merged:
            self._merged.append((name, second))

    def _merge(self, name: str, second: str) -> None:
        """Check that the message `name` can also replace the former message `second`.

        Their numbers have to agree, also in the messages within them. `name` takes over the numbers
        that `second` has reserved.
        """
        entries = self._after.messages[name]
        by_number = {entry.number: entry for entry in entries}
        for old in self._before.messages[second]:
            current = by_number.get(old.number)
            is_number_in_use = current is not None and not current.removed
            if current is not None and (current.name, current.type) == (old.name, old.type):
                if current.message and not current.removed:
                    self._note_merge(current.message, old.message)
            elif not old.removed or is_number_in_use:
                way_out = "" if old.removed else ", or give the field a new name"
                raise self._error(
                    f"{name} has replaced {second}, in which {old.name} has the number"
                    f" {old.number}: keep the two classes apart{way_out}"
                )
            elif current is None:
                entries.append(old.model_copy())

    def _keep_displaced(self) -> None:
        """Keep each former message whose name now belongs to a different message, as `NAME~`.

        A removed field may still refer to the former message, and needs its numbers if it returns.
        """
        moved = {}
        for name, former in self._former.items():
            if former != name and name in self._before.messages:
                other = f"{name}~"
                while other in self._after.messages:
                    other += "~"
                moved[name] = other
                self._after.messages[other] = [f.model_copy() for f in self._before.messages[name]]
        for name, fields in self._after.messages.items():
            for field in fields:
                if field.removed or name not in self._former:
                    field.message = moved.get(field.message, field.message)

    def save(self) -> None:
        """Write the file, if `number` has changed anything."""
        if self._after == self._before and self._path.exists():
            return
        try:
            replace_file(self._path, [_text_of(self._after).encode()])
        except OSError as error:
            hint = "update it with `holon serve --proto --proto-lock`, and commit it"
            raise self._error(f"cannot be written: {error.strerror}; {hint}") from None


def _messages_in(messages: Any, prefix: str) -> Iterator[tuple[str, Any]]:
    """Yield all messages, including nested ones, each with its dotted name."""
    for message in messages:
        yield prefix + message.name, message
        yield from _messages_in(message.nested_type, f"{prefix}{message.name}.")


def _text_of(content: _Content) -> str:
    """Return JSON with a line for each field, so that a change is easy to review."""

    def message(name: str, fields: list[_Field]) -> str:
        lines = [
            f"\n      {json.dumps(field.model_dump(exclude_defaults=True))}" for field in fields
        ]
        return f'    "{name}": [{",".join(lines)}\n    ]'

    methods = ",\n".join(
        f'    "{name}": "{kind}"' for name, kind in sorted(content.methods.items())
    )
    messages = ",\n".join(
        message(name, content.messages[name]) for name in sorted(content.messages)
    )
    return (
        f'{{\n  "format": "{FORMAT}",\n  "methods": {{\n{methods}\n  }},\n'
        f'  "messages": {{\n{messages}\n  }}\n}}\n'
    )
