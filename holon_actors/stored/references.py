"""Binds references to their engine, also within a reply or an event, and finds their keys."""

from collections import deque
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from holon_actors.actors import ActorRef
from holon_actors.errors import ConfigError
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import Name
from holon_actors.stored.entity_ref import EntityRef
from holon_actors.typed_values.setting_checks import check_id, checked_text, require
from holon_actors.util.values.deprecated_fields import get_field

if TYPE_CHECKING:
    from holon_actors.actors import Actor


def bound_ref(entity: type[Actor] | str, key: str, engine: object) -> EntityRef:
    """Return the reference to a key of a class or a name, which uses an engine.

    Raises `ConfigError` for an invalid key.
    """
    entity_type = entity if isinstance(entity, str) else str(entity._holon_stored_name)
    ref = EntityRef(entity_type, checked_text(f"{entity_type}.ref(key)", key))
    vars(ref).update(_bound=engine, _class=entity)
    return ref


def name_recipient(ref: Any, message: object) -> tuple[Name, int]:
    """Return the name of a message's recipient, and the version of its class or 0.

    Raises `ConfigError`.
    """
    if isinstance(ref, EntityRef):
        check_id("send(ref.type)", ref.type)
        check_id("send(ref.key)", ref.key)
    else:
        is_stored_ref = isinstance(ref, ActorRef) and ref._is_storable
        require("send(ref)", ref, is_stored_ref, "a reference to a stored actor or an entity")
    return Name(ref._type_name, ref.key), check_recipient_class(ref._actor_class, message)


def check_recipient_class(cls: type[Actor] | str, message: object) -> int:
    """Return the version of a recipient's class, or 0 for a name. Raises `ConfigError`."""
    if isinstance(cls, str):
        return 0
    # Imported here, as a caller by name loads no kernel.
    from holon_actors.stored.handler_checks import explain_unfit_handler  # noqa: PLC0415

    problem = explain_unfit_handler(cls, message)
    if problem is not None:
        raise ConfigError(f"send: {problem}")
    version: int = getattr(cls, "_state_version", 0)
    return version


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
