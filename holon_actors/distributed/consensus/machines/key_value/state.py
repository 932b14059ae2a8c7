"""The whole state of the store, and the changes that concern several of its parts. Pure.

The *revision* counts the changes of keys. A *topic* names something that a waiting read may wait
for: a key, or the locks of a lease. The state collects the topics that change, so that the member
repeats only the reads concerned (see `StateMachine.wait_topic`).
"""

from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any

from holon_actors.distributed.consensus.errors import NewerFormat
from holon_actors.distributed.consensus.machines.errors import StateMismatch
from holon_actors.distributed.consensus.machines.key_value.history import ChangeHistory, Past
from holon_actors.distributed.consensus.machines.key_value.items import (
    Items,
    KeyChange,
    StoredValue,
)
from holon_actors.distributed.consensus.machines.key_value.leases import KeyLease, Leases
from holon_actors.distributed.consensus.machines.key_value.locks import Locks
from holon_actors.distributed.consensus.state_machine import split_into_parts

_NAME = "holon.kv"
_VERSION = 1  # `format_numbers.py` says how to number the next format.
_FORMAT = f"{_NAME}/{_VERSION}"
# The most items or events in a part of a snapshot.
_PART_MAX = 500
_TOPICS_MAX = 20_000  # with more changes at once, all waiting reads are repeated
# After a disaster recovery, numbers continue from a floor that comes from the clock. If that floor
# is not above the numbers in use, this many numbers are skipped instead.
_SKIPPED = 10**9
KEY_TOPIC = "key "  # followed by the key


def lease_topic(lease: int) -> str:
    """Return the topic of the reads with which a lease waits for locks."""
    return f"lease {lease}."


class KeyValueState:
    """Keys, leases, locks and history.

    Invariants: a key with a lease is among the keys of exactly this lease; a lease that holds a
    lock or waits for one exists.
    """

    def __init__(self, history_max: int, history_bytes_max: int) -> None:
        self.revision = 0  # counts the changes of keys; changes made together count once
        self.items = Items()
        self.leases = Leases()
        self.locks = Locks()
        self.history = ChangeHistory(history_max, history_bytes_max)
        self._topics: deque[str] = deque(maxlen=_TOPICS_MAX)
        # The checkpoint of the history's keys at the last call of `take_topics`.
        self._checkpoint = 0
        self.locks.on_change = self._note_lease

    def take_topics(self) -> list[str] | None:
        """Return the topics that have changed since the last call, or None for all."""
        topics = list(self._topics)
        self._topics.clear()
        before = self._checkpoint
        self._checkpoint = self.history.keys.checkpoint
        return topics if len(topics) < _TOPICS_MAX and before == self._checkpoint else None

    def skip_to(self, floor: int) -> None:
        """Continue all numbers from `floor`, and drop the history."""
        used = max(self.revision, self.leases.last, self.locks.last_token)
        floor = floor if floor > used else used + _SKIPPED
        self.revision = self.leases.last = self.locks.last_token = floor
        self.history.clear(floor)

    def change(self, changes: Iterable[KeyChange], *, deleted_as: str = "delete") -> int:
        """Apply checked changes with one new revision. Returns the store's revision after them."""
        revision = self.revision + 1
        for change in changes:
            if change.value is None:
                self._delete(change.key, revision, deleted_as)
            else:
                self._put(change.key, change.value, change.lease, revision)
        return self.revision

    def _put(self, key: str, value: bytes, lease: int, revision: int) -> None:
        before = self.items.put(key, value, revision, lease)
        previous = 0 if before is None else before.lease
        if previous != lease:
            self._detach(key, previous)
            if lease:
                self.leases.get(lease).keys[key] = None
        self._note(Past(revision, "put", key, value))

    def _delete(self, key: str, revision: int, kind: str) -> None:
        before = self.items.delete(key)
        if before is not None:
            self._detach(key, before.lease)
            self._note(Past(revision, kind, key, None))

    def _detach(self, key: str, lease: int) -> None:
        """Remove a key from the keys of its lease, if that lease still exists."""
        holder = self.leases.find(lease)
        if holder is not None:
            del holder.keys[key]

    def _note(self, past: Past) -> None:
        self.revision = past.revision
        self.history.append(past)
        self._topics.append(KEY_TOPIC + past.key)

    def _note_lease(self, lease: int) -> None:
        self._topics.append(lease_topic(lease))

    def clear_up_after(self, lease: KeyLease, kind: str) -> None:
        """Delete the keys of an ended lease and release its locks, in the order of their names: the
        result must not depend on the replica's own history.
        """
        self.change([KeyChange(key, None) for key in sorted(lease.keys)], deleted_as=kind)
        self.locks.release_all(lease.number)

    def parts(self) -> Iterator[Any]:
        """Return the state for a snapshot, as codec values in parts. The state is copied by this
        call, so later changes do not show in it.
        """
        head = {
            "format": _FORMAT,
            "revision": self.revision,
            "forgotten": self.history.forgotten,
            **self.leases.state(),
            **self.locks.state(),
        }
        return _snapshot_parts(head, self.items.copy(), self.history.copy())

    def loading(self, parts: Iterator[Any]) -> Iterator[None]:
        """Fill an empty state from a snapshot, part by part. Raises `StateMismatch`, with a
        `NewerFormat` as its cause if a later version has made the snapshot.
        """
        head = next(parts, None)
        format_name = head.get("format") if isinstance(head, dict) else type(head).__name__
        if not isinstance(head, dict) or format_name != _FORMAT:
            newer = NewerFormat(str(format_name), _FORMAT) if _is_newer(format_name) else None
            reason = f"its format is {format_name!r}, not {_FORMAT!r}"
            raise StateMismatch("the key-value store", reason) from newer
        self.revision = head["revision"]
        self.leases = Leases.of_state(head)
        self.locks = Locks.of_state(head)
        self.locks.on_change = self._note_lease
        self.history.clear(head["forgotten"])
        for part in parts:
            self.items.load(part["items"])
            self.history.load(part["events"])
            yield
        for key, lease in self.items.leased():
            self.leases.get(lease).keys[key] = None


def _is_newer(format_name: Any) -> bool:
    name, _, number = str(format_name).partition("/")
    return name == _NAME and number.isdecimal() and int(number) > _VERSION


def _snapshot_parts(
    head: dict[str, Any], items: Iterator[tuple[str, StoredValue]], events: list[Past]
) -> Iterator[Any]:
    yield head
    for items_part in split_into_parts(items, _value_size, _PART_MAX):
        yield {"items": [[key, *stored] for key, stored in items_part], "events": []}
    for events_part in split_into_parts(events, lambda past: len(past.value or b""), _PART_MAX):
        yield {"items": [], "events": [list(past) for past in events_part]}


def _value_size(pair: tuple[str, StoredValue]) -> int:
    _, stored = pair
    return len(stored.value)
