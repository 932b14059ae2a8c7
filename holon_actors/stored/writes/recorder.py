"""Loads the state of one actor object, and gives its checkpoints their bytes.

It encodes only what may have changed: nothing while a `Watch` finds the state as it was, and of a
`StoredDict` only the assigned entries. A watch costs about half an encoding, so only a key that is
often read gets one. Each read adds to its *credit* for that, and each write takes from it.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Any

from holon_transports.errors import CodecError

from holon_actors.persistence.codec import values
from holon_actors.stored.core.rows import KeyRows
from holon_actors.stored.core.tables import CHANGED_ENTRIES_MAX, KeyTables, Table
from holon_actors.stored.core.writes import StoredState
from holon_actors.stored.states.codec import STATE_BYTES_MAX, Loaded
from holon_actors.stored.states.stored_fields import select_links
from holon_actors.util.values.item_copies import snapshot

if TYPE_CHECKING:
    from holon_actors.stored.states.state_dicts import StateDicts
    from holon_actors.stored.states.watches import Watch
    from holon_actors.stored.writes.key_state import StoredKey

_READ_CREDIT = 2
_WATCH_CREDIT = 4  # A key needs this much for a new watch.
_CREDIT_MAX = 5
_BLIND_CREDIT = -200  # A state that no watch can follow is tried again only after many reads.
# For a smaller state, a new watch costs several encodings. So it needs a run of reads.
_LARGE_BYTES = 1_000
_READS_IN_A_ROW = 32
_TIMED_BYTES = 20_000  # A smaller state is never slow to encode.
_BEHIND_SHARE = 0.2  # With `save_every`, this share of a checkpoint's entries ends the interval.
_SLOW_ENCODING_S = 0.005
_SLOW_ENCODINGS = 3  # A single one may have met the garbage collector.

_logger = logging.getLogger("holon_actors.durable")


def explain_slow_state(size: int, seconds: float) -> str:
    """Return the advice for a state whose encoding holds up the host."""
    return (
        f"serializing its state of {size:,} bytes takes {seconds:.3f} s, so keep its many entries"
        " in a StoredDict, make it smaller, or use save_every"
    )


class SlowEncodings:
    """Warns, once for a name, if its states are slow to serialize."""

    def __init__(self) -> None:
        self._slow_count = 0  # So many encodings of large states in a row were slow.

    def note(self, address: object, size: int, cpu_s: float) -> None:
        """Note that the state of the key at an address has been serialized."""
        if self._slow_count >= _SLOW_ENCODINGS:
            return
        self._slow_count = self._slow_count + 1 if cpu_s >= _SLOW_ENCODING_S else 0
        if self._slow_count == _SLOW_ENCODINGS:
            _logger.warning("%s: %s", address, explain_slow_state(size, cpu_s))


class Recorder:
    """The state of one actor object. The constructor raises what a load and a dump do.

    Attributes:
        state: The loaded state, until an actor has it.
        data: The bytes of the last encoding.
        row: The values of the key's columns as of `data`, or None if it has none that fit.
        dicts: The state's `StoredDict`s, if its class has any or the store has tables.
        must_store: True if the load has changed entries, as a `__post_init__` may. Their rows must
            not be written without their link.
    """

    __slots__ = (
        "_actor",
        "_attributes",
        "_codec",
        "_columns",
        "_credit",
        "_default_share",
        "_kept_tables",
        "_key",
        "_reads",
        "_unknown",
        "_watch",
        "data",
        "dicts",
        "must_store",
        "row",
        "state",
    )

    def __init__(
        self, key: StoredKey, stored: StoredState, rows: KeyRows, tables: KeyTables | None
    ) -> None:
        hosted = key.hosted
        codec = self._codec = hosted.codec
        self._key = key
        table_rows = None if key.services.tables is None else key.services.tables.rows
        self._columns = None if table_rows is None else table_rows.columns
        self._credit = self._reads = 0
        self._default_share = 0.0  # The entries of a default state do not count as changes.
        self._kept_tables: dict[int, Table] | None = None
        self._actor: Any = None
        self.dicts: StateDicts | None = None
        if tables is not None:
            # Imported here, for a fast start.
            from holon_actors.stored.states.state_dicts import StateDicts  # noqa: PLC0415

            new_id = hosted.connection.new_row_version
            self.dicts = StateDicts(key.name, codec.entry_codecs, tables, new_id)
        if stored.version:
            self.state, self._unknown = codec.load(
                key.name,
                stored.data,
                stored.version,
                baseline=hosted.baseline.names,
                open_dict=None if self.dicts is None else self.dicts.open_dict,
            )
        else:
            self.state, self._unknown = codec.new_state()
        self.data = self._begin_with(self.state)
        if self.data == stored.data:
            self.data = stored.data  # Equal bytes take their memory only once.
        self.must_store = self.dicts is not None and self.dicts.changes_linked_table()
        if tables is not None:
            ids = [link.table_id for link in select_links(self._unknown).values() if link.size]
            self._kept_tables = {table_id: tables.linked[table_id] for table_id in ids}
            self.apply_entries(rows)

    def attach(self, actor: Any) -> None:
        """Give the state to its actor."""
        self._actor = actor
        actor.state = self.state
        self.state = None

    def _begin_with(self, state: Any) -> bytes:
        """Return the bytes of a state that has just been loaded or constructed."""
        codec = self._codec
        self._watch: Watch | None = None
        self.row: tuple[object, ...] | None = None
        if self._columns is not None:
            with suppress(CodecError):  # A handler may still read such a state, and repair it.
                self.row = self._columns.encode(self._key.name.key, state)
        links = None
        if self.dicts is not None:
            self.dicts.encode(state)
            links = self.dicts.links
        data = codec.dump(state, self._unknown, max_bytes=inf, links=links)
        if self.dicts is not None:
            self.dicts.note_other_objects(codec.list_objects(state))
        # The state's attributes that are no fields, as of the last encoding.
        self._attributes = codec.attributes.values_in(state) if codec.attributes.exist else None
        return data

    def begin_anew(self) -> bytes:
        """Return the bytes of the default state that `delete` has given the actor."""
        self._unknown = {}
        self._kept_tables = None
        if self.dicts is not None:
            self.dicts.forget_carried()
        self.data = self._begin_with(self._actor.state)
        if self.dicts is not None:
            self._default_share = self.dicts.measure_staged()
        return self.data

    def dump(self) -> bytes:
        """Return the bytes of the actor's state as it is now. Raises if it cannot be stored."""
        state = self._actor.state
        codec = self._codec
        dicts = self.dicts
        watch = self._watch
        if watch is not None:
            if not watch.is_unchanged(state):
                watch = None
            elif dicts is None or not dicts.signal.is_set:
                self._credit = _CREDIT_MAX
                if self._key.services.checks_watches:
                    self._check_unchanged(state)
                return self.data
            self._watch = None  # That also has to hold if the encoding raises.
        links = None if dicts is None else self._encode_entries(dicts, state)
        if watch is None and self._credit >= _WATCH_CREDIT:
            self._reads += 1
            is_worth_watching = self._reads >= _READS_IN_A_ROW or len(self.data) >= _LARGE_BYTES
            watch = self._make_watch(state) if is_worth_watching else None
        is_small = len(self._key.writes.data) < _TIMED_BYTES
        data = (
            codec.dump(state, self._unknown, links=links) if is_small else self._dump_large(links)
        )
        if codec.attributes.exist:
            self._check_attributes(state, data)
        if dicts is not None and dicts.may_carry:
            dicts.note_other_objects(codec.list_objects(state))
        if data != self.data:
            if self._columns is not None:
                self.row = self._columns.encode(self._key.name.key, state)
            self.data = data
            self._reads = 0
            self._credit -= self._credit > 0
        elif self._credit + _READ_CREDIT <= _CREDIT_MAX:
            self._credit += _READ_CREDIT
        # A thread may have changed the state during the encoding.
        if watch is not None and watch.is_unchanged(state):
            self._watch = watch
        return self.data

    def _dump_large(self, links: dict[str, bytes] | None) -> bytes:
        # A state can exceed the limit when newer code has loaded it. It then must not grow.
        max_bytes = max(len(self._key.writes.data), STATE_BYTES_MAX)
        began_s = time.thread_time()
        data = self._codec.dump(self._actor.state, self._unknown, max_bytes=max_bytes, links=links)
        services = self._key.services
        if not services.interval.exists:
            cpu_s = time.thread_time() - began_s
            services.slow_encodings.note(self._key.address, len(data), cpu_s)
        return data

    def _make_watch(self, state: Any) -> Watch:
        from holon_actors.stored.states.watches import Watch  # noqa: PLC0415  # for a fast start

        watch = Watch(state)
        if watch.is_blind:
            self._credit = _BLIND_CREDIT
        return watch

    def _check_attributes(self, state: Any, data: bytes) -> None:
        open_dict = None if self.dicts is None else self.dicts.copy_dict
        self._attributes = self._codec.check_attributes(
            self._key.name, state, data, self._attributes or {}, open_dict
        )

    def _check_unchanged(self, state: Any) -> None:
        if self.encode_in_full(state) != self.data:
            raise AssertionError(f"Holon has missed a change in the state of {self._key.address}")

    def encode_in_full(self, state: Any) -> bytes:
        """Return the bytes of a state with the last links, without a watch and without a limit."""
        links = None if self.dicts is None else self.dicts.links
        return self._codec.dump(state, self._unknown, max_bytes=inf, links=links)

    def drop_watch(self) -> None:
        """Have the next dump encode the state."""
        self._watch = None
        self._credit = 0

    # --- the entries of a `StoredDict` ---

    def _encode_entries(self, dicts: StateDicts, state: Any) -> dict[str, bytes]:
        """Stage the changed entries, and return the links."""
        other_objects = []
        if dicts.carried or type(self._unknown) is not dict:
            dicts.note_carrying()
            self._codec.check_dump(Loaded(state, {}))  # A cycle would have no end of objects.
            other_objects = self._codec.list_objects(state)
            self._unknown = self._codec.share_carried(other_objects, self._unknown, dicts.carried)
        if dicts.is_changed(state):
            dicts.encode(state, other_objects)
        # With `save_every`, a refusal would drop changes that have been confirmed.
        is_limited = dicts.must_apply and not self._key.services.interval.exists
        if is_limited and dicts.measure_staged() > 1 + self._default_share:
            raise values.ValueTooLarge(
                f"{self._codec.subject} has changed more than {CHANGED_ENTRIES_MAX:,} entries or"
                " 16 MB for one write: call `await self.save()` between the parts of the work"
            )
        return dicts.links

    def decode_shown(self, output: Any) -> None:
        """Decode the entries in an output, so that its checkpoint has their generated defaults."""
        if self.dicts is not None and self.dicts.may_generate:
            snapshot(output)

    def is_far_behind(self) -> bool:
        """With `save_every`, return whether so many entries have changed that they need a write."""
        dicts = self.dicts
        if dicts is None or not dicts.is_changed(self._actor.state):
            return False
        self._watch = None
        try:
            self._encode_entries(dicts, self._actor.state)
        except CodecError:  # The checkpoint raises it again, in the handler that has caused it.
            return True
        return dicts.measure_staged() > _BEHIND_SHARE

    def apply_entries(self, rows: KeyRows) -> None:
        """Give the entries of the last encoding to the key's tables."""
        if self.dicts is not None and self.dicts.must_apply:
            self._default_share = 0.0
            self.dicts.apply(rows, self._kept_tables or {})
