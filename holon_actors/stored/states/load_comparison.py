"""Warns under a `TestEngine` of what the handlers of an entity would not see after a restart.

After each turn, the state in memory is compared with the state that loading its stored bytes gives.
A difference is only a suspicion: an index that the state derives from its fields may differ in ways
that mean nothing. So a `DurableEngine` makes no such comparison.

A *turn* is an entity's handling of one message, which is committed as a whole or not at all.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any, NamedTuple

from holon_actors.persistence.errors import StateUnreadable
from holon_actors.stored.states.attributes import digest_or_none
from holon_actors.stored.states.codec import StateCodec
from holon_actors.stored.states.shared_objects import find_contents, list_other_names
from holon_actors.util.values.deprecated_fields import get_field

_OUTDATED = (
    "the attribute {name!r} of {owner} is not stored, and a load would give it another value than"
    " the handlers see; unless it is a cache, make it a field or a property"
)
_CHANGED_BY_LOAD = (
    "a load changes the field {name!r}, so the handlers see another value than the stored one: make"
    " `__post_init__` or `model_post_init` leave what its fields contain as it is"
)


class _Value(NamedTuple):
    # What to log if a load gives another digest.
    warning: str
    digest: bytes | None


def compare_with_load(kind: StateCodec, state: Any, load: Callable[[], Any]) -> None:
    """Log the fields and attributes of a state to which `load` gives other values."""
    current = _values_in(kind, state)
    if not current:
        return
    try:
        loaded = _values_in(kind, load())
    except StateUnreadable as error:  # the turn succeeds, as it does on a `DurableEngine`
        kind.warn_once(f"the state could not be loaded after a restart: {error.reason}")
        return
    if current == loaded:
        return
    # Some values differ between any two loads, such as a random token.
    varying = {value.warning for value in loaded - _values_in(kind, load())}
    for value in current - loaded:
        if value.warning not in varying:
            kind.warn_once(value.warning)


def _values_in(kind: StateCodec, state: Any) -> Counter[_Value]:
    """Return the attributes at any depth, and the fields if a constructor may change them."""
    fields = {name: get_field(state, name, None) for name in kind.attributes.fields}
    objects = find_contents(list(fields.values())).objects
    objects.setdefault(type(state), []).append(state)
    values: Counter[_Value] = Counter()
    for cls, instances in objects.items():
        for name in list_other_names(instances):
            warning = _OUTDATED.format(name=name, owner=cls.__name__)
            for instance in instances:
                values[_Value(warning, digest_or_none(getattr(instance, name, None)))] += 1
    if any(map(_has_post_init, objects)):
        for name, value in fields.items():
            values[_Value(_CHANGED_BY_LOAD.format(name=name), digest_or_none(value))] += 1
    return values


def _has_post_init(cls: type) -> bool:
    return hasattr(cls, "__post_init__") or bool(getattr(cls, "__pydantic_post_init__", None))
