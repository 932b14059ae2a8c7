"""The commands that change the store. Each command is applied completely or not at all.

A key is a string that is not empty. A value is anything the codec can encode except None, which
stands for a missing key. `lease` 0 means no lease; a key with a lease is deleted when the lease
ends.
"""

from dataclasses import field
from typing import Any, TypeAlias

from holon_actors.actors import message


@message(name="holon.kv.Put")
class Put:
    """Set a key, and replace its lease. The result is the store's revision after the change (int).

    Raises `LeaseNotFound`.
    """

    key: str
    value: Any
    lease: int = 0


@message(name="holon.kv.Delete")
class Delete:
    """Delete a key. The result is True if the key existed."""

    key: str


@message(name="holon.kv.DeletePrefix")
class DeletePrefix:
    """Delete all keys that start with `prefix`. The result is the number of deleted keys."""

    prefix: str


@message(name="holon.kv.CompareAndSet")
class CompareAndSet:
    """Set a key if its value is `expected`, or if the key is missing and `expected` is None. A
    `value` of None deletes the key. The result is True if the condition held. Raises
    `LeaseNotFound`.

    Values are equal if they have the same types and content, with the keys of dictionaries in the
    same order: 1, 1.0 and True are three values.
    """

    key: str
    expected: Any
    value: Any
    lease: int = 0


@message(name="holon.kv.Compare")
class Compare:
    """A condition of a transaction: the key has this value, or is missing if `value` is None."""

    key: str
    value: Any


@message(name="holon.kv.CompareRevision")
class CompareRevision:
    """A condition of a transaction: the key was last changed at this revision, or is missing if
    `revision` is 0.
    """

    key: str
    revision: int


@message(name="holon.kv.Transaction")
class Transaction:
    """Apply `then` if all conditions in `compare` hold, else `otherwise`.

    The result is a `Transacted`. All changes get the same revision. A key may occur only once in a
    list. Raises `LeaseNotFound`.
    """

    compare: list[Compare | CompareRevision] = field(default_factory=list)
    then: list[Put | Delete] = field(default_factory=list)
    otherwise: list[Put | Delete] = field(default_factory=list)


@message(name="holon.kv.Transacted")
class Transacted:
    """The result of a transaction. `done`: all conditions held. `revision` is the store's after the
    transaction.
    """

    done: bool
    revision: int


@message(name="holon.kv.GrantLease")
class GrantLease:
    """Create a lease that lasts for at least `ttl` seconds. The result is its number."""

    ttl: float


@message(name="holon.kv.KeepLease")
class KeepLease:
    """Extend a lease by its full `ttl` from now on. The result is the `ttl`. Raises
    `LeaseNotFound`.
    """

    lease: int


@message(name="holon.kv.RevokeLease")
class RevokeLease:
    """End a lease. Its keys are deleted, and its locks go to the next leases in line. The result is
    True if the lease existed.
    """

    lease: int


@message(name="holon.kv.AcquireLock")
class AcquireLock:
    """Acquire a lock for a lease, or join the line for the lock. To repeat the command changes
    nothing.

    The result is the fencing token, or 0 while the lease waits in line. A lock's token is larger
    than all earlier tokens. Raises `LeaseNotFound`.
    """

    name: str
    lease: int


@message(name="holon.kv.ReleaseLock")
class ReleaseLock:
    """Release a lock, or leave the line for it. The result is True if the lease had the lock or a
    position in line.
    """

    name: str
    lease: int


Command: TypeAlias = (
    Put
    | Delete
    | DeletePrefix
    | CompareAndSet
    | Transaction
    | GrantLease
    | KeepLease
    | RevokeLease
    | AcquireLock
    | ReleaseLock
)
