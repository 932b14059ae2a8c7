"""Finds the defaults of a state that the next load would not give again, such as a random token.

Such a *generated* default has to be stored once a caller can have seen it. Any of these shows one:

- It differs from the default that the class gave at the start of the host.
- The code that builds it draws random values.
- It is a number or a text that a factory computes, such as a setting.

For a key without a stored state, a time does not count. Otherwise a field such as `created_at`
would make each read of an unknown key store that key. A time is a `date` or a `datetime`, or has a
factory such as `time.time`. Any other number or text may be an id, however much it looks like one.
"""

from __future__ import annotations

from datetime import date
from math import inf
from typing import Any

from holon_transports.codec.classes.factories import find_factories, is_constant
from holon_transports.codec.stored import struct_of

from holon_actors.durable.codec import values
from holon_actors.durable.entities.state.codec import StateCodec
from holon_actors.durable.entities.state.random_defaults import draws_random_values, list_hooks
from holon_actors.durable.entities.state.revalidation import are_equal, loaded_form
from holon_actors.durable.entities.state.stored_fields import fields_and_notes


class GeneratedDefaults:
    """The defaults of one class of states."""

    def __init__(self, codec: StateCodec) -> None:
        self._codec = codec
        first_data = self._dump_default()
        self._first = _load_fields(first_data)
        self._own = struct_of(codec.state_class).own
        factories = dict(find_factories(codec.state_class))
        self._factories = {name: factories.get(self._own.own_name(name)) for name in self._first}
        hooks = list_hooks(codec.state_class)
        self._random_names = {
            name for name in self._first if draws_random_values(self._factories[name], *hooks)
        }
        # The bytes of a default that has nothing generated. They are empty if each default has.
        self.constant_data = b"" if self._has_generated(self._first) else first_data

    def are_in(self, data: bytes, stored: bytes) -> bool:
        """Return whether a loaded state has a generated default. `stored` is empty without one."""
        if not stored:
            return data != self.constant_data and self._has_generated(_load_fields(data))
        added_names = self._first.keys() - fields_and_notes(stored)[0].keys()
        if not added_names:
            return False
        # The loaded state would also differ by what an upgrade has set.
        fresh = _load_fields(self._dump_default())
        added = {name: fresh.get(name) for name in added_names}
        # For a key that has a row already, a time counts too.
        return self._has_generated(added) or any(
            self._own.is_generated(self._own.own_name(name))
            or not are_equal(value, self._first[name])
            for name, value in added.items()
        )

    def _has_generated(self, fields: dict[str, Any]) -> bool:
        return any(
            name in self._random_names
            or _is_generated(value, self._first.get(name), self._factories.get(name))
            for name, value in fields.items()
        )

    def _dump_default(self) -> bytes:
        try:
            return self._codec.dump(*self._codec.new_state(), max_bytes=inf)
        except Exception:  # noqa: BLE001  # The callers of each key get that error.
            return b""


def _load_fields(data: bytes) -> dict[str, Any]:
    fields = fields_and_notes(data)[0] if data else {}
    return {name: loaded_form(field.stored, values.load_untyped) for name, field in fields.items()}


def _is_generated(value: Any, first: Any, factory: Any = None) -> bool:
    """Return whether a plain value may vary in more than a time.

    `first` is the value that the same `factory` gave at the start of the host.
    """
    is_time = isinstance(value, date) or getattr(factory, "__module__", None) == "time"
    if is_time:
        return False
    if isinstance(value, dict) and isinstance(first, dict) and value.keys() == first.keys():
        # This may be an object, whose fields have factories of their own.
        factories = dict(find_factories(factory)) if isinstance(factory, type) else {}
        return any(_is_generated(value[name], first[name], factories.get(name)) for name in value)
    if isinstance(value, list | tuple) and type(first) is type(value) and len(value) == len(first):
        return any(map(_is_generated, value, first))
    is_computed = factory is not None and not is_constant(factory)
    if is_computed and isinstance(value, int | float | str):
        return True
    return not are_equal(value, first)
