"""Finds the defaults of a state that the next load would not give again, such as a random token.

Such a *generated* default has to be stored once a caller can have seen it. It is known by its
difference from the default that the class gave at the start of the host.

For a key without a stored state, a time does not count. Otherwise a field such as `created_at`
would make each read of an unknown key store that key. A time is a `date` or a `datetime`, or has a
factory such as `time.time`. Any other number or text may be an id, however much it looks like one.
"""

from __future__ import annotations

from datetime import date
from math import inf
from typing import Any

from holon_transports.codec.classes.factories import find_factories
from holon_transports.codec.stored import struct_of

from holon_actors.durable.codec import values
from holon_actors.durable.entities.state.codec import StateCodec
from holon_actors.durable.entities.state.revalidation import are_equal, loaded_form
from holon_actors.durable.entities.state.stored_fields import fields_and_notes


class GeneratedDefaults:
    """The defaults of one class of states."""

    def __init__(self, codec: StateCodec) -> None:
        self._codec = codec
        self.first_data = self._dump_default()
        self._first = _load_fields(self.first_data)

    def are_in(self, data: bytes, stored: bytes) -> bool:
        """Return whether a loaded state has a generated default. `stored` is empty without one."""
        if not stored:
            state_class = self._codec.state_class
            return data != self.first_data and _differs(
                _load_fields(data), self._first, state_class
            )
        added_names = self._first.keys() - fields_and_notes(stored)[0].keys()
        if not added_names:
            return False
        # The loaded state would also differ by what an upgrade has set.
        fresh = _load_fields(self._dump_default())
        own = struct_of(self._codec.state_class).own
        return any(
            own.is_generated(own.own_name(name))
            or not are_equal(fresh.get(name), self._first[name])
            for name in added_names
        )

    def _dump_default(self) -> bytes:
        try:
            return self._codec.dump(*self._codec.new_state(), max_bytes=inf)
        except Exception:  # noqa: BLE001  # The callers of each key get that error.
            return b""


def _load_fields(data: bytes) -> dict[str, Any]:
    fields = fields_and_notes(data)[0] if data else {}
    return {name: loaded_form(field.stored, values.load_untyped) for name, field in fields.items()}


def _differs(value: Any, first: Any, factory: Any = None) -> bool:
    """Return whether two plain values that `factory` has made differ in more than a time."""
    if isinstance(value, date) or getattr(factory, "__module__", None) == "time":
        return False
    if isinstance(value, dict) and isinstance(first, dict) and value.keys() == first.keys():
        factories = dict(find_factories(factory)) if isinstance(factory, type) else {}
        return any(_differs(value[name], first[name], factories.get(name)) for name in value)
    if isinstance(value, list | tuple) and type(first) is type(value) and len(value) == len(first):
        return any(map(_differs, value, first))
    return not are_equal(value, first)
