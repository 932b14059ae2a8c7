"""Lets mypy check the fields of the items of a protocol, at no cost at run time.

An item is a kind, which is a number or a name, followed by its fields. A protocol declares each
kind with the types of those fields:

    WATCH: Kind[str, int] = Kind(7)

A function that takes a `Kind[*Fields]` together with `*Fields` then accepts only these fields for
WATCH. At run time, a kind is a plain `int` or `str`, because the codec packs no subclass of them in
a header. So use the subscripts only in annotations.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVarTuple

Fields = TypeVarTuple("Fields")

if TYPE_CHECKING:

    class Kind[*Fields](int):
        """The number of a kind of item, with the types of its fields."""

    class NamedKind[*Fields](str):
        """The name of a kind of item, with the types of its fields."""

        __slots__ = ()

else:
    Kind = int
    NamedKind = str
