"""Packs the definition of a class and its remarks, once for all sessions.

Each Raft entry and each value of a cluster's job is a session, which defines its classes again.
`definitions` reads what this module writes.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Any

import msgpack

from holon_transports.codec.classes.changes import ANY_VALUE, REMARKS, Remarks
from holon_transports.codec.classes.shapes import Shape
from holon_transports.codec.limits import Limits
from holon_transports.errors import CodecError

_MAP_OF_ONE = b"\x81"  # In msgpack, this starts a map with one entry.


class Description:
    """What a session sends about one class. The constructor raises `CodecError`.

    Attributes:
        id_count: The number of class ids that it takes, which is 2 with remarks.
        names_size: The number of characters of all its names.
    """

    def __init__(
        self,
        name: str,
        kind: str,
        fields: Sequence[str],
        optional: Collection[int],
        remarks: Remarks,
    ) -> None:
        texts = remarks.to_texts()
        names = [name, *fields, *texts]
        self._name = name.partition(" ")[0]  # The name of an adapted class is followed by advice.
        for text in names:
            if not text.isprintable():
                raise CodecError(_describe_bad_name(text), message=self._name)
        self._parts: list[bytes] = [msgpack.packb([name, kind, [*fields], [*optional]])]
        if texts:
            self._parts.append(msgpack.packb(["", REMARKS, texts, []]))
        self.id_count = len(self._parts)
        self.names_size = sum(map(len, names))
        self._field_count = max(len(fields), len(texts))
        self._longest_name = max(names, key=len)

    def pack(self, class_id: int, pack_int: Callable[[int], bytes]) -> bytes:
        """Return the definitions, of which the first has this id."""
        packed = b""
        for part_id, part in enumerate(self._parts, class_id):
            packed += _MAP_OF_ONE + pack_int(part_id) + part
        return packed

    def check_fits(self, limits: Limits, id_count: int, names_size: int) -> None:
        """Raise `CodecError` if a decoder would reject this after so many ids and characters."""
        if id_count + self.id_count > limits.definitions_max:
            reason = f"more than {limits.definitions_max} definitions of classes in one session"
        elif self._field_count > limits.fields_max:
            reason = f"{self._field_count} fields: fields_max is {limits.fields_max}"
        elif len(self._longest_name) > limits.name_max:
            reason = _describe_bad_name(self._longest_name)
        elif names_size + self.names_size > limits.definitions_size_max:
            reason = f"more than {limits.definitions_size_max} characters of names in one session"
        else:
            return
        raise CodecError(reason, message=self._name)


def _describe_bad_name(name: str) -> str:
    return f"a name that is too long or not printable: {name[:64]!r}"


def make_remarks(shape: Shape, digest: Callable[[Any], str] | None) -> Remarks:
    """Return what a reader has to know about a class, in case its own version differs.

    With `digest`, which returns that of a value, they include the defaults.
    """
    own = shape.own
    if not own.is_users:
        return Remarks()
    if digest is None:
        return Remarks(None, own.removed)
    defaults = {}
    for name, wire_name in zip(shape.field_names, shape.wire_names, strict=True):
        if name in own.constants:
            with suppress(
                Exception
            ):  # If the default cannot be sent, no value that is sent has it.
                defaults[wire_name] = digest(own.constants[name]())
        elif name in own.derived:
            defaults[wire_name] = ANY_VALUE
    return Remarks(defaults, own.removed)
