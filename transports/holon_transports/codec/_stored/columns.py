"""Restores a stored list of structs *by column*: with one sequence of values for each field.

Most of a large value is such a list, for example the lines of an order. A column is checked and
converted with little or no Python code for each of its *cells*.

This is only a shortcut. It takes cells that are leaves, lists of leaves, or *scalars*: dates,
times, decimals, UUIDs and members of enums. For anything else, including each error, it leaves the
unpacked objects unchanged, and the decoder walks them one by one.

A *struct* is a stored dataclass, model or named tuple. A *leaf* is None, a bool, a number, a string
or bytes. To *lift* an unpacked object is to turn it into the value that was stored.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain
from typing import TYPE_CHECKING, Any

from holon_transports.codec._objects.structs import Struct
from holon_transports.codec._packing.marks import MESSAGE_MARK, SCALAR_CODES, Mark
from holon_transports.codec.classes.checks import LEAVES
from holon_transports.errors import CodecError

if TYPE_CHECKING:
    from holon_transports.codec._stored.decoder import StoredDecoder

_ONLY_LIST = frozenset({list})


def class_id_of(packed: Any) -> int | None:
    """Return the class id of an unpacked struct or member, or None for any other object."""
    is_struct = type(packed) is list and len(packed) > 1 and packed[0] is MESSAGE_MARK
    return packed[1] if is_struct and type(packed[1]) is int else None


def restore_by_column(
    decoder: StoredDecoder, struct: Struct, class_id: int, rows: list[Any], depth_left: int
) -> list[Any] | None:
    """Return the values of unpacked structs that have the current fields of `struct`, or None if
    they need a walk. Each cell may have `depth_left` levels.
    """
    if _has_nested_cell(decoder, rows[0]):
        return None
    columns = _transpose(rows, class_id)
    if columns is None or len(columns) != len(struct.fields) + 1:
        return None
    unset = struct.unset_fields_in(columns.pop())
    if unset is None:
        return None
    # All columns are tested before one is lifted, so that a walk seldom lifts a cell again.
    positions = _positions_of_scalars(decoder, columns)
    if positions is None:
        return None
    try:
        for position in positions:
            columns[position] = _lift_scalars(decoder, columns[position], depth_left)
    except Exception:  # noqa: BLE001 - The walk reports the error of the first row that has one.
        return None
    return struct.restore_columns(columns, unset)


def _has_nested_cell(decoder: StoredDecoder, row: Any) -> bool:
    """Return whether a row has a dict or an object, in which case no column is worth making."""
    if type(row) is not list:
        return False
    for cell in row[2:-1]:  # The fields lie between the class id and the notes.
        if type(cell) in LEAVES:
            continue
        if type(cell) is dict or (class_id_of(cell) and not _is_scalar(decoder, cell)):
            return True
    return False


def _transpose(rows: list[Any], class_id: int) -> list[Sequence[Any]] | None:
    """Return the columns of unpacked structs, or None unless all have this class and one length."""
    if not _ONLY_LIST.issuperset(map(type, rows)):
        return None
    try:
        marks, class_ids, *columns = zip(*rows, strict=True)
    except ValueError:
        return None
    are_alike = marks.count(MESSAGE_MARK) == class_ids.count(class_id) == len(rows)
    return [*columns] if are_alike else None


def _positions_of_scalars(decoder: StoredDecoder, columns: list[Sequence[Any]]) -> list[int] | None:
    """Return the positions of the columns that need lifting. Returns None if the first cell that
    needs it, in any column, is not a scalar.
    """
    positions = []
    for position, column in enumerate(columns):
        if LEAVES.issuperset(map(type, column)) or _are_lists_of_leaves(column):
            continue
        first_container = next(cell for cell in column if type(cell) not in LEAVES)
        if not _is_scalar(decoder, first_container):
            return None
        positions.append(position)
    return positions


def _are_lists_of_leaves(column: Sequence[Any]) -> bool:
    if not _ONLY_LIST.issuperset(map(type, column)):
        return False
    return LEAVES.issuperset(map(type, chain.from_iterable(column)))


def _is_scalar(decoder: StoredDecoder, cell: Any) -> bool:
    if type(cell) is not list or len(cell) < 2 or type(cell[0]) is not Mark:
        return False
    if cell[0] is not MESSAGE_MARK:
        return cell[0].code in SCALAR_CODES
    try:
        return decoder.definition(cell[1]).kind == "member"
    except CodecError:
        return False


def _lift_scalars(decoder: StoredDecoder, column: Sequence[Any], depth_left: int) -> list[Any]:
    """Return the values in a column. It raises if a cell is neither a leaf nor a valid scalar."""
    values = []
    members: dict[tuple[Any, ...], Any] = {}  # Each member of an enum is looked up only once.
    for cell in column:
        if type(cell) in LEAVES:
            values.append(cell)
        elif type(cell) is list and cell[0].code in SCALAR_CODES:
            values.append(decoder.lift(cell, depth_left))
        else:
            # Hashing this raises if the cell has a container, which lifting would change.
            parts = tuple(cell)
            if parts not in members:
                if not _is_scalar(decoder, cell):
                    raise CodecError("this cell needs a walk")
                members[parts] = decoder.lift(cell, depth_left)
            values.append(members[parts])
    return values
