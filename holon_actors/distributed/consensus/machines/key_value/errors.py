"""Errors of the key-value store, named for what the caller does next."""

from holon_actors import errors
from holon_actors.distributed.consensus.machines.errors import InvalidCommand
from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.distributed.consensus.machines.key_value.errors.KeyValueError")
class KeyValueError(HolonError):
    """Base class of the errors that are specific to the key-value store."""


@wire_named("holon_actors.distributed.consensus.machines.key_value.errors.LeaseNotFound")
class LeaseNotFound(KeyValueError, LookupError):
    """The lease has expired, was revoked, or never existed. Grant another; nothing has changed."""

    def __init__(self, lease: int) -> None:
        super().__init__(f"lease {lease} has expired, was revoked, or never was")
        self.lease = lease


@wire_named("holon_actors.distributed.consensus.machines.key_value.errors.Compacted")
class Compacted(KeyValueError, LookupError):
    """The requested events have been deleted from the history. Read the keys again, and watch from
    there.

    `after` is the revision after which events were requested, `oldest` the lowest revision after
    which the history is complete.
    """

    def __init__(self, after: int, oldest: int) -> None:
        super().__init__(
            f"cannot watch after revision {after}: the history is compacted up to revision {oldest}"
        )
        self.after = after
        self.oldest = oldest


@wire_named("holon_actors.distributed.consensus.machines.key_value.errors.LockBusy")
class LockBusy(KeyValueError, TimeoutError):
    """The lock did not become free within the timeout. Retry later."""

    def __init__(self, name: str, timeout_s: float) -> None:
        super().__init__(f"lock {name!r} did not become free within {timeout_s:g}s")
        self.name = name
        self.timeout_s = timeout_s


@wire_named("holon_actors.distributed.consensus.machines.key_value.errors.LockLost")
class LockLost(KeyValueError, errors.LockLost):
    """The lock's lease expired or was revoked, or may have been, before the guarded block finished.
    Another process may therefore have held the lock.

    A resource that checks fencing tokens may have rejected writes made under `token` (None: the
    lock was never acquired). Without such checks, they may conflict with the writes of the other
    process.
    """

    def __init__(self, name: str, token: int | None) -> None:
        held = "while waiting for it" if token is None else f"while it was held with token {token}"
        super().__init__(f"the lease of lock {name!r} may have expired {held}")
        self.name = name
        self.token = token


def of_failure(type_name: str, text: str) -> HolonError | None:
    """Return the error that `apply` or `query` raised on the members, restored from its class name
    and text. Returns None for an error of another kind.
    """
    if type_name == InvalidCommand.__name__:
        command, _, reason = text.partition(": ")
        return InvalidCommand(command, reason)
    if type_name == LeaseNotFound.__name__:
        _, number, *_ = text.split()  # The text starts with "lease 7 has expired".
        return LeaseNotFound(int(number))
    return None
