"""Runs the user's `upgrade` on the fields of a stored state.

An upgrade works on *plain* values, which have dicts in place of the user's classes, and wire names
as their keys. `upgraded_dicts.py` gives its result the stored classes again.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NoReturn

from holon_transports.errors import CodecError

from holon_actors.persistence.codec import values
from holon_actors.persistence.errors import StateUnreadable
from holon_actors.persistence.rows import Name
from holon_actors.stored.states.declarations import reason_of
from holon_actors.stored.states.field_loading import NO_HINT, Load, choose_cause
from holon_actors.stored.states.lost_classes import has_classes
from holon_actors.stored.states.revalidation import loaded_form, stored_form
from holon_actors.stored.states.stored_fields import RECIPE, Fields, StoredField, select_links
from holon_actors.stored.states.upgraded_dicts import Origins, parts_of

_UNSET = object()


class _OpaqueStoredDict:
    """What an upgrade gets for a `StoredDict`, whose entries are too many to convert at once."""

    def __init__(self, link: StoredField) -> None:
        self._link = link

    def _refuse(self, *_: Any) -> NoReturn:
        raise TypeError(f"upgrade can only keep, rename or drop a StoredDict: {RECIPE}")

    __getattr__ = __len__ = __iter__ = __getitem__ = __setitem__ = __delitem__ = _refuse
    __contains__ = __eq__ = __hash__ = __or__ = __ror__ = _refuse

    def __deepcopy__(self, _memo: Any) -> _OpaqueStoredDict:
        return self


def upgrade_fields(
    load: Load, cls: Any, versions: range, classes: Mapping[str, Sequence[type]]
) -> Fields:
    """Run the upgrades of `cls` from some versions, and return the fields by their wire names.

    A value that they leave as it is keeps its classes and its checksum, also under another name.
    `classes` has those that the hint of each field names.
    """
    opaque = {name: _OpaqueStoredDict(load.old[name]) for name in select_links(load.old)}
    fields = {name: field for name, field in load.old.items() if name not in opaque}
    state: Any = {
        name: loaded_form(field.stored, values.load_untyped) for name, field in fields.items()
    }
    before = {name: stored_form(value) for name, value in state.items()}
    origins = Origins()
    for name, (_, stored) in fields.items():
        with suppress(CodecError):  # a class is unknown here, or has changed
            state[name] = origins.make_argument(state[name], loaded_form(stored, values.load_exact))
    arguments = dict(state)

    state |= opaque
    for version in versions:
        state = _call_upgrade(load.entity, cls, state, version)

    upgraded = {name: kept._link for name, kept in state.items() if type(kept) is _OpaqueStoredDict}
    state = {name: value for name, value in state.items() if name not in upgraded}
    is_doubled = len(set(map(id, upgraded.values()))) < len(upgraded)
    if is_doubled or (opaque and _has_stored_dict(state)):
        raise StateUnreadable(*load.entity, None, "its upgrade has nested or doubled a StoredDict")
    for name, value in state.items():
        new = stored_form(value, any_class=True)
        old_name = _stored_name_of(name, arguments, state)
        # This also runs for an unchanged field, so that its objects do not count as dropped.
        place = origins.origin_of(arguments.get(name))
        typed = origins.with_classes(value, tuple(classes.get(name, ())), place)
        if old_name in before and type(new) is type(before[old_name]) and new == before[old_name]:
            upgraded[name] = fields[old_name]
        else:
            upgraded[name] = StoredField(NO_HINT, stored_form(typed, any_class=True))
    replaced = [field for field in fields.values() if field not in upgraded.values()]
    if any(has_classes(stored) for _, stored in replaced):
        load.origins = origins
    return upgraded


def _has_stored_dict(value: Any) -> bool:
    parts = [value]
    visited = set()  # An upgrade may have returned a cycle.
    for part in parts:  # The loop also visits what it appends.
        if id(part) not in visited:
            visited.add(id(part))
            parts += parts_of(part).values()
    return _OpaqueStoredDict in map(type, parts)


def _call_upgrade(entity: Name, cls: Any, state: Any, version: int) -> dict[str, Any]:
    try:
        state = cls.upgrade(state, version)
    except Exception as error:  # noqa: BLE001  # The user's code may raise anything.
        cause = choose_cause(error)
        text = f"ValidationError: {reason_of(error)}" if cause is None else repr(error)
        reason = f"its upgrade from version {version} raised {text}"
        raise StateUnreadable(*entity, None, reason) from cause
    if not (isinstance(state, dict) and all(type(name) is str for name in state)):
        text = "None" if state is None else f"a {type(state).__name__}"
        reason = f"its upgrade from version {version} returned {text}, not a dict"
        raise StateUnreadable(*entity, None, f"{reason} of fields")
    return state


def _stored_name_of(name: str, before: dict[str, Any], after: dict[str, Any]) -> str:
    """Return the field from which an upgrade has moved a value, or else its present `name`."""
    value = after[name]
    if before.get(name, _UNSET) is value:
        return name
    sources = [old for old in before if before[old] is value]
    left = [old for old in sources if after.get(old, _UNSET) is not value]
    return left[0] if len(left) == 1 else name
