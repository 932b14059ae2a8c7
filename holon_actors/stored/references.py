"""Binds references to their engine, also within a reply or an event, and finds their keys."""

from collections import deque
from collections.abc import Iterator
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import Name
from holon_actors.stored.entity_ref import EntityRef
from holon_actors.typed_values.setting_checks import check_id, checked_text, require
from holon_actors.util.values.deprecated_fields import get_field


def bound_ref(entity_type: str, key: str, engine: object, version: int = 0) -> EntityRef:
    """Return a reference that uses an engine. Raises `ConfigError` for an invalid key."""
    ref = EntityRef(entity_type, checked_text(f"{entity_type}.ref(key)", key))
    vars(ref).update(_bound=engine, _class_version=version)
    return ref


def name_recipient(ref: Any) -> tuple[Name, int]:
    """Return a recipient's name, and the version of its class or 0. Raises `ConfigError`."""
    if isinstance(ref, EntityRef):
        check_id("send(ref.type)", ref.type)
        check_id("send(ref.key)", ref.key)
        return ref._name, ref._version
    is_stored_ref = isinstance(ref, ActorRef) and ref._is_storable
    require("send(ref)", ref, is_stored_ref, "a reference to an entity or a stored actor")
    return Name(ref._type_name, ref.key), getattr(ref._actor_class, "_state_version", 0)


def load_with_refs(
    data: bytes, engine: object, *, by_name: bool, event_number: int | None = None
) -> Any:
    """Return a stored reply or event whose references use an engine."""
    if event_number is None:
        value = values.load_reply(data, by_name=by_name)
    else:
        value = values.load_event(data, event_number, by_name=by_name)
    if b"EntityRef" in data:
        for ref in refs_in(value):
            vars(ref)["_bound"] = engine
    return value


def refs_in(value: Any) -> Iterator[EntityRef]:
    """Yield the references in a value."""
    pending = [value]
    visited = set[int]()
    while pending:
        value = pending.pop()
        if (
            value is None
            or isinstance(value, str | bytes | int | float | type)
            or id(value) in visited
        ):
            continue
        visited.add(id(value))
        if isinstance(value, EntityRef):
            yield value
        elif isinstance(value, dict):
            pending += [*value, *value.values()]
        elif isinstance(value, list | tuple | set | frozenset | deque):
            pending += value
        else:
            names = getattr(value, "__dataclass_fields__", None) or getattr(value, "__dict__", ())
            pending += [get_field(value, name, None) for name in names]
