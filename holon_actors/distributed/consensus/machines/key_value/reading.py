"""Answers the queries of the key-value store from its state. Pure; changes nothing.

Each class of query has one function here. A query with `wait` raises `NotYet` while there is
nothing to report, and the member then repeats it after the state has changed.
"""

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any

from holon_transports.codec import loads

from holon_actors.distributed.consensus.errors import NotYet
from holon_actors.distributed.consensus.machines.errors import InvalidCommand
from holon_actors.distributed.consensus.machines.key_value import queries
from holon_actors.distributed.consensus.machines.key_value.changes import (
    LIMIT_MAX,
    checked_count,
    checked_flag,
    checked_key,
    checked_text,
)
from holon_actors.distributed.consensus.machines.key_value.history import Past
from holon_actors.distributed.consensus.machines.key_value.items import StoredValue
from holon_actors.distributed.consensus.machines.key_value.state import KeyValueState

# A page ends when its values have this many bytes, so that it fits into a message.
_PAGE_BYTES = 1 << 20

# A watch with no new events waits, unless it is this many revisions behind. Then it gets an empty
# page with the current revision, because its next read may go to a member that remembers less of
# the past.
_REVISIONS_BEHIND_MAX = 100


def evaluate(state: KeyValueState, request: Any) -> Any:
    """Return the result of a query. Raises `InvalidCommand`, and `NotYet` if the query
    has to wait.
    """
    reader = _READERS.get(type(request))
    if reader is None:
        raise InvalidCommand(type(request).__name__, "not a query of the key-value store")
    return reader(state, request)


def _get(state: KeyValueState, request: queries.Get) -> queries.Item | None:
    key = checked_key(request, request.key)
    stored = state.items.get(key)
    return None if stored is None else _item(key, stored)


def _range(state: KeyValueState, request: queries.Range) -> queries.Page:
    prefix = checked_text(request, request.prefix, "prefix")
    after = checked_text(request, request.after, "after")
    limit = checked_count(request, request.limit, "limit", 1, LIMIT_MAX)
    items: list[queries.Item] = []
    size = 0
    for key in state.items.matching(prefix, after):
        if len(items) == limit or size >= _PAGE_BYTES:
            return queries.Page(items, True, state.revision)
        stored = state.items.get(key)
        assert stored is not None
        items.append(_item(key, stored))
        size += len(stored.value)
    return queries.Page(items, False, state.revision)


def _revision(state: KeyValueState, request: queries.GetRevision) -> int:
    return state.revision


def _lease(state: KeyValueState, request: queries.GetLease) -> queries.LeaseInfo | None:
    number = checked_count(request, request.lease, "lease")
    lease = state.leases.find(number)
    if lease is None:
        return None
    return queries.LeaseInfo(
        number,
        lease.ttl,
        state.leases.remaining(lease),
        sorted(lease.keys),
        state.locks.of_lease(number),
    )


def _lock(state: KeyValueState, request: queries.GetLock) -> queries.LockInfo | None:
    name = checked_key(request, request.name, "name")
    lock = state.locks.get(name)
    if lock is None:
        return None
    return queries.LockInfo(name, lock.lease, lock.token, list(lock.waiting))


def _ticket(state: KeyValueState, request: queries.GetTicket) -> int | None:
    name = checked_key(request, request.name, "name")
    ticket = state.locks.ticket(name, checked_count(request, request.lease, "lease"))
    if ticket == 0 and checked_flag(request, request.wait, "wait"):
        raise NotYet
    return ticket


def _events(state: KeyValueState, request: queries.GetEvents) -> queries.EventPage:
    prefix = checked_text(request, request.prefix, "prefix")
    after = checked_count(request, request.after, "after")
    limit = checked_count(request, request.limit, "limit", 1, LIMIT_MAX)
    wait = checked_flag(request, request.wait, "wait")
    history = state.history
    start = history.start_of(prefix, after) if wait else after
    if start < history.forgotten:
        return queries.EventPage([], state.revision, history.forgotten)
    # Forgotten changes after `after` concerned other keys, so the watch has missed nothing.
    forgotten = min(after, history.forgotten)
    events: list[queries.Event] = []
    size = 0
    for past in history.after(start):
        full = len(events) >= limit or size >= _PAGE_BYTES
        if full and past.revision != events[-1].revision:
            return queries.EventPage(events, events[-1].revision, forgotten)
        if past.key.startswith(prefix):
            events.append(_event(past))
            size += len(past.value or b"")
    # A watch from before this revision is told to continue from a later one, and does not wait.
    recent = max(
        state.revision - _REVISIONS_BEHIND_MAX + 1, history.forgotten, history.keys.checkpoint
    )
    if not events and wait and after >= recent:
        raise NotYet
    return queries.EventPage(events, max(after, state.revision), forgotten)


def _item(key: str, stored: StoredValue) -> queries.Item:
    return queries.Item(key, loads(stored.value), stored.revision, stored.created, stored.lease)


def _event(past: Past) -> queries.Event:
    value = None if past.value is None else loads(past.value)
    return queries.Event(past.revision, past.kind, past.key, value)


_READERS: Mapping[type, Callable[[KeyValueState, Any], Any]] = MappingProxyType(
    {
        queries.Get: _get,
        queries.Range: _range,
        queries.GetRevision: _revision,
        queries.GetLease: _lease,
        queries.GetLock: _lock,
        queries.GetTicket: _ticket,
        queries.GetEvents: _events,
    }
)
