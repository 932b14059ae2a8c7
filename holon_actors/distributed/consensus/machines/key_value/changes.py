"""Checks the fields of commands and queries, and works out which keys a command changes. Pure.

Any client may propose a command, and type annotations do not bind the clients. So every field is
checked before anything is applied. The functions here raise `InvalidCommand` or `LeaseNotFound`,
and change nothing.
"""

from typing import Any

from holon_transports.codec import dumps, has_classes, loads
from holon_transports.errors import CodecError

from holon_actors.distributed.consensus.machines.errors import InvalidCommand
from holon_actors.distributed.consensus.machines.key_value.commands import (
    Compare,
    CompareAndSet,
    CompareRevision,
    Delete,
    Put,
    Transaction,
)
from holon_actors.distributed.consensus.machines.key_value.items import Items, KeyChange
from holon_actors.distributed.consensus.machines.key_value.leases import Leases

NAME_MAX = 4_096  # the most characters in the name of a key or lock
TTL_MAX_S = 10 * 366 * 86_400.0
NUMBER_BELOW = 1 << 63
LIMIT_MAX = 10_000  # the most items or events in a result, which is built in one go


def _reject(command: Any, reason: str) -> InvalidCommand:
    return InvalidCommand(type(command).__name__, reason)


def _describe(value: Any) -> str:
    """Return a number as text, or the class name of any other value, which may be too long or fail
    to convert.
    """
    if type(value) is float:
        return str(value)
    if type(value) is int and abs(value) < NUMBER_BELOW:
        return str(value)
    return type(value).__name__


def checked_key(command: Any, key: Any, field: str = "key") -> str:
    """Return the name of a key or lock. Raises `InvalidCommand`, as all functions here do."""
    if not checked_text(command, key, field):
        raise _reject(command, f"{field} is empty")
    return str(key)


def checked_text(command: Any, text: Any, field: str) -> str:
    """Return a string that may be empty: a prefix, or the key after which to continue."""
    if type(text) is not str:
        raise _reject(command, f"{field} is text, not {type(text).__name__}")
    if len(text) > NAME_MAX:
        raise _reject(command, f"{field} has {len(text)} characters, at most {NAME_MAX} will do")
    return text


def checked_count(
    command: Any, number: Any, field: str, least: int = 0, most: int = NUMBER_BELOW - 1
) -> int:
    """Return an integer: a lease, a revision or a limit."""
    if type(number) is not int or not least <= number <= most:
        span = f"from {least} on" if most == NUMBER_BELOW - 1 else f"from {least} to {most}"
        raise _reject(command, f"{field} is a whole number {span}, not {_describe(number)}")
    return number


def checked_flag(command: Any, flag: Any, field: str) -> bool:
    """Return a bool."""
    if type(flag) is not bool:
        raise _reject(command, f"{field} is True or False, not {type(flag).__name__}")
    return flag


def checked_ttl(command: Any, ttl: Any) -> float:
    """Return the ttl of a lease in seconds."""
    if type(ttl) not in (int, float) or not 0 < ttl <= TTL_MAX_S:
        raise _reject(
            command, f"ttl is seconds, above 0 and at most ten years, not {_describe(ttl)}"
        )
    return float(ttl)


def checked_list(command: Any, parts: Any, field: str, classes: tuple[type, ...]) -> list[Any]:
    """Return a list of instances of some classes."""
    if not isinstance(parts, (list, tuple)):
        raise _reject(command, f"{field} is a list, not {type(parts).__name__}")
    for part in parts:
        if not isinstance(part, classes):
            names = " or ".join(cls.__name__ for cls in classes)
            raise _reject(command, f"{field} holds {names}, not {type(part).__name__}")
    return list(parts)


def packed(command: Any, value: Any) -> bytes:
    """Return the encoded value."""
    if value is None:
        raise _reject(command, "None is not a value: delete the key")
    return dumps(value)


def change_of(part: Put | Delete, leases: Leases) -> KeyChange:
    """Return the change of a `Put` or `Delete`."""
    key = checked_key(part, part.key)
    if isinstance(part, Delete):
        return KeyChange(key, None)
    return KeyChange(key, packed(part, part.value), _lease_of(part, leases))


def changes_of(transaction: Transaction, field: str, leases: Leases) -> list[KeyChange]:
    """Return the changes in one of a transaction's lists."""
    parts = checked_list(transaction, getattr(transaction, field), field, (Put, Delete))
    changes = [change_of(part, leases) for part in parts]
    if len({change.key for change in changes}) < len(changes):
        raise InvalidCommand("Transaction", f"{field} has a key twice")
    return changes


def swap_of(swap: CompareAndSet, leases: Leases) -> tuple[Compare, KeyChange]:
    """Return the condition and the change of a compare-and-set."""
    key = checked_key(swap, swap.key)
    lease = _lease_of(swap, leases)
    value = None if swap.value is None else packed(swap, swap.value)
    if value is None and lease:
        raise InvalidCommand("CompareAndSet", "a key that it deletes has no lease")
    return Compare(key, swap.expected), KeyChange(key, value, lease)


def checked_comparisons(transaction: Transaction) -> list[Compare | CompareRevision]:
    """Return the conditions of a transaction."""
    comparisons = checked_list(
        transaction, transaction.compare, "compare", (Compare, CompareRevision)
    )
    for comparison in comparisons:
        checked_key(comparison, comparison.key)
        if isinstance(comparison, CompareRevision):
            checked_count(comparison, comparison.revision, "revision")
    return comparisons


def holds(comparison: Compare | CompareRevision, items: Items) -> bool:
    """True if a key meets a condition."""
    stored = items.get(comparison.key)
    if isinstance(comparison, CompareRevision):
        revision = 0 if stored is None else stored.revision
        return comparison.revision == revision
    if comparison.value is None or stored is None:
        return comparison.value is None and stored is None
    value = dumps(comparison.value)
    if value == stored.value:
        return True
    return has_classes(stored.value) and value == _encode_again(stored.value)


def _encode_again(stored: bytes) -> bytes | None:
    """Return a stored value as this version would encode it, or None if it cannot be decoded.

    A class in the value may have been renamed or got new fields since it was stored. Members that
    stored the value before and after such a change must reach the same verdict in a comparison.
    """
    try:
        return dumps(loads(stored))
    except CodecError:
        return None


def _lease_of(part: Any, leases: Leases) -> int:
    lease = checked_count(part, part.lease, "lease")
    if lease:
        leases.get(lease)
    return lease
