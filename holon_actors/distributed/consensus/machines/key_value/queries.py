"""The queries of the store and their results.

A query is a message for `KeyValueStore.read`, and `reading.py` answers it. The *revision* of the
store counts the changes of keys, and so names a moment in its history.
"""

from typing import Any, TypeAlias

from holon_actors.actors import message


@message(name="holon.kv.Get")
class Get:
    """Read a key. The result is an `Item`, or None."""

    key: str


@message(name="holon.kv.Item")
class Item:
    """A key and its value. `revision` is the revision of the last change, `created` the revision at
    which the key was last added. `lease` 0 means no lease.
    """

    key: str
    value: Any
    revision: int
    created: int
    lease: int = 0


@message(name="holon.kv.Range")
class Range:
    """Read the keys that start with `prefix` and come after the key `after`, in order. The result
    is a `Page` of at most `limit` items (up to 10,000), or fewer if values are large.
    """

    prefix: str = ""
    after: str = ""
    limit: int = 1_000


@message(name="holon.kv.Page")
class Page:
    """Some keys with their values, in order, from `KeyValueStore.page`. `more`: there are further
    items after the last one. `revision` is the store's.
    """

    items: list[Item]
    more: bool
    revision: int


@message(name="holon.kv.GetRevision")
class GetRevision:
    """Read the store's revision, which counts the changes of keys; changes made together count
    once. The result is an int.
    """


@message(name="holon.kv.GetLease")
class GetLease:
    """Read a lease. The result is a `LeaseInfo`, or None."""

    lease: int


@message(name="holon.kv.LeaseInfo")
class LeaseInfo:
    """The state of a lease, which ties keys and locks to a client that keeps renewing it. `ttl` and
    `remaining` are in seconds. `keys` and `locks` (held or waited for) are sorted.
    """

    lease: int
    ttl: float
    remaining: float
    keys: list[str]
    locks: list[str]


@message(name="holon.kv.GetLock")
class GetLock:
    """Read a lock. The result is a `LockInfo`, or None if the lock is free."""

    name: str


@message(name="holon.kv.LockInfo")
class LockInfo:
    """A lock in use: the holding lease, the fencing token, and the leases in line, the next one
    first.
    """

    name: str
    lease: int
    token: int
    waiting: list[int]


@message(name="holon.kv.GetTicket")
class GetTicket:
    """Read whether a lease holds a lock, or waits for it. The result is the fencing token if the
    lease holds the lock, 0 if it is in line, else None. With `wait` the read waits for as long as
    the lease is in line.
    """

    name: str
    lease: int
    wait: bool = False


@message(name="holon.kv.GetEvents")
class GetEvents:
    """Read the changes after a revision, of keys that start with `prefix`. The result is an
    `EventPage`.

    The page has about `limit` changes (up to 10,000), or fewer if values are large. Changes with
    the same revision stay together. With `wait` the read waits until there is such a change, or
    until so many other changes were made that the client should continue from a later revision.
    """

    prefix: str = ""
    after: int = 0
    limit: int = 1_000
    wait: bool = False


@message(name="holon.kv.Event")
class Event:
    """A change of one key, as `KeyValueStore.watch` yields it. `kind` is "put", "delete" or
    "expire" (the lease of the key ended). `value` is None if the key was deleted.

    All changes of one command have the same revision.
    """

    revision: int
    kind: str
    key: str
    value: Any


@message(name="holon.kv.EventPage")
class EventPage:
    """Changes in order, complete up to `revision`, from which the client continues. Changes up to
    the revision `forgotten` have been deleted: a request that may need any of them gets no changes.
    """

    events: list[Event]
    revision: int
    forgotten: int


Query: TypeAlias = Get | Range | GetRevision | GetLease | GetLock | GetTicket | GetEvents
