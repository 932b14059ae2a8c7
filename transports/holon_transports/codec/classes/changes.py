"""The rule for a value whose class has changed since it was written. Every reader uses it.

1. Fields are matched by their wire names. One that the value lacks gets its default.
2. A field that the class lacks is ignored in a reply, and kept in a state. In a command it is
   ignored only if it has the writer's default.
3. If the value has such a field and lacks another, that may be a rename, and it is refused.
4. A field that a class declares as removed counts for neither 2 nor 3. One that the writer of a
   state has only kept does not count for 3, and its remarks list it as removed.
5. A value that is read more than once gets no generated default.

A writer tells its defaults and its removed fields in *remarks*. They follow the definition of the
class, as one more definition that no value uses. So release 0.14.0 accepts and ignores them.

A value is *old* if that release or an earlier one has written it. It has no remarks, so each of its
optional fields may be dropped. Lines 3 and 5 spare an old value that is stored for replay, as its
class may have changed years ago.

A *cell* is the value of a field as msgpack has unpacked it.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import cached_property
from hashlib import blake2b
from typing import Any, NamedTuple

from holon_transports.codec._packing.marks import MESSAGE_MARK, SCALAR_CODES, Mark
from holon_transports.codec.classes.own_fields import OwnFields
from holon_transports.errors import ClassChanged, CodecError

REMARKS = "remarks/1"  # The kind of their definition. Another form needs another kind.
ANY_VALUE = "*"  # This stands for the digest of a default, if the class derives the field.
_HAS_DEFAULTS = "+"  # It comes last, like the notes of a struct: `stored.decode` relies on that.

_RENAMED = (
    "the value has {lost} and lacks {gained}, unlike the class here. If a field was renamed, the"
    " newer class needs Annotated[..., WireName(FIRST_NAME)], as in {new}: Annotated[...,"
    " WireName({old!r})]. Otherwise it needs the dropped fields in removed=, as in"
    " @message(removed={dropped!r})"
)
_SET = (
    "the class here lacks {lost}, which the sender has set. Deploy the newer class here first. If"
    " the field is gone for good, add removed={dropped!r} to @message or @handler"
)
_MISSING = "missing, and without a default: give the field a default"
_GENERATED = (
    "the value lacks this field, and each reading would generate another default: give it a"
    " constant one, such as None"
)

# Returns the wire name for a class id.
NameOf = Callable[[Any], str]


class Reading(NamedTuple):
    """What a value is read for."""

    is_command: bool  # The reader acts on it, so it must not lose what the writer has set.
    is_repeated: bool  # It is read again, here or elsewhere, and must be the same each time.
    is_old: bool = False


MESSAGE = Reading(is_command=True, is_repeated=False)  # also a flow's input and a reminder
LOGGED = Reading(is_command=True, is_repeated=True)  # in a Raft log or snapshot; a job's input
REPLY = Reading(is_command=False, is_repeated=False)  # also a state, which stores its defaults
RECORD = Reading(is_command=False, is_repeated=True)  # a stored result, reply or event


class Remarks(NamedTuple):
    """What a writer has said about its class, by wire names."""

    defaults: Mapping[str, str] | None = None  # digests of the constant ones, if it has told them
    removed: Collection[str] = ()

    def to_texts(self) -> list[str]:
        """Return the fields of their definition."""
        texts = [f"-{name}" for name in sorted(self.removed)]
        if self.defaults is not None:
            texts += [f"{name}={digest}" for name, digest in self.defaults.items()]
            texts.append(_HAS_DEFAULTS)
        return texts

    @classmethod
    def parse(cls, texts: Sequence[str]) -> Remarks:
        """Undo `to_texts`."""
        pairs = [text.partition("=")[::2] for text in texts if "=" in text]
        removed = [text[1:] for text in texts if text.startswith("-")]
        return cls(dict(pairs) if _HAS_DEFAULTS in texts else None, removed)

    def is_default(self, field: str, cell: Any, name_of: NameOf) -> bool:
        """Return whether the writer has said that a cell is the default of its field."""
        default = (self.defaults or {}).get(field)
        return default is not None and default in (ANY_VALUE, digest_of(cell, name_of))


class Change:
    """How the fields of a written value differ from those of the class here.

    `written` and `fields` have the class's own names, and `name` is for errors.

    Attributes:
        unknown: The written fields that the class lacks, and has not declared as removed.
    """

    def __init__(
        self,
        name: str,
        written: Collection[str],
        remarks: Remarks,
        own: OwnFields,
        fields: Collection[str],
    ) -> None:
        self.remarks = remarks
        self._name = name
        self._written = written
        self._own = own
        known = {*fields, *own.derived, *own.removed}
        self.unknown = [field for field in written if field not in known and _is_field(field)]
        self._missing = [field for field in fields if field not in written and _is_field(field)]
        # The releases of Holon and of libraries take care of their own changes.
        gained = self._missing if own.is_users else []
        self._gained = [field for field in gained if own.wire_name(field) not in remarks.removed]

    def check_names(self, reading: Reading) -> None:
        """Raise `ClassChanged` if a field may have been renamed."""
        if not self._gained or (reading.is_old and reading.is_repeated):
            return
        lost = [field for field in self.unknown if field not in self.remarks.removed]
        if lost:
            reason = _RENAMED.format(
                lost=_quote(lost),
                gained=_quote(self._gained),
                old=lost[0],
                new=self._gained[0],
                dropped=lost,
            )
            raise ClassChanged(reason, message=self._name, field=lost[0])

    def check_required(self, required: Collection[str]) -> None:
        """Raise `CodecError` if the value lacks one of these fields."""
        missing = [field for field in self._missing if field in required]
        if missing:
            self.check_names(MESSAGE)  # A rename has the better remedy.
            raise CodecError(_MISSING, message=self._name, field=missing[0])

    def check(self, reading: Reading, is_set: Callable[[str], bool]) -> None:
        """Raise `ClassChanged` if one value is refused. `is_set` says whether its writer has set an
        `unknown` field.
        """
        self.check_names(reading)
        lost = list(filter(is_set, self.unknown)) if reading.is_command else []
        if lost:
            reason = _SET.format(lost=_quote(lost), dropped=lost)
            raise ClassChanged(reason, message=self._name, field=lost[0])
        if reading.is_repeated and not reading.is_old and self._generated:
            raise ClassChanged(_GENERATED, message=self._name, field=self._generated[0])

    def check_cells(
        self,
        reading: Reading,
        cells: Sequence[Any],
        unset: Collection[str],
        optional: Collection[str],
        name_of: NameOf,
    ) -> None:
        """Like `check`, for the cells of the written fields.

        A model lists its `unset` fields. The `optional` ones have a default in the writer's class.
        """
        defaults = self.remarks.defaults

        def is_set(field: str) -> bool:
            if defaults is None:
                return field not in optional
            cell = dict(zip(self._written, cells, strict=True))[field]
            # The model has made such a value itself. A container may have been filled since.
            is_untouched = field in unset and _is_scalar(cell)
            if field in defaults:  # A validator may have converted the default.
                return not (is_untouched or self.remarks.is_default(field, cell, name_of))
            return reading.is_repeated or not is_untouched

        self.check(reading, is_set)

    @cached_property
    def _generated(self) -> list[str]:
        return list(filter(self._own.is_generated, self._missing)) if self._own.is_users else []


def _is_field(name: object) -> bool:
    """A name that starts with "+" is something that the codec sends with the fields."""
    return not str(name).startswith("+")


def _quote(names: list[str]) -> str:
    return ", ".join(map(repr, names))


def _is_scalar(cell: Any) -> bool:
    if type(cell) is not list:
        return type(cell) is not dict
    return bool(cell) and type(cell[0]) is Mark and cell[0].code in SCALAR_CODES


def digest_of(cell: Any, name_of: NameOf) -> str:
    """Return a digest of a cell, which is the same in each session."""
    return blake2b(repr(_replace_ids(cell, name_of)).encode(), digest_size=6).hexdigest()


def _replace_ids(cell: Any, name_of: NameOf) -> Any:
    if type(cell) is Mark:
        return (int(cell.code),)
    if type(cell) is float and cell.is_integer():  # Validation makes 0.0 of the default 0.
        return int(cell)
    if type(cell) is dict:
        return {key: _replace_ids(part, name_of) for key, part in cell.items()}
    if type(cell) is not list:
        return cell
    parts = [_replace_ids(part, name_of) for part in cell]
    if len(cell) > 1 and cell[0] is MESSAGE_MARK:
        parts[1] = name_of(cell[1])
    return parts
