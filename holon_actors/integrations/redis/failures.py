"""Classifies the errors of Redis: outages, which end by themselves, and denied access.

redis-py raises a plain `ResponseError` for many responses that only mean "not now", and for all
errors in scripts. `classified` gives them a class by the code at the start of their text. The other
functions make errors about permissions say what was denied.
"""

import re
from collections.abc import Sequence
from typing import Any

from redis import exceptions

# The attribute in which `note_denied` keeps an error's original message.
_RESPONSE = "_holon_response"


class TemporaryError(exceptions.ResponseError):
    """The server rejects a command for now. redis-py has no class for these responses."""


OUTAGES: tuple[type[Exception], ...] = (
    exceptions.ConnectionError,
    exceptions.TimeoutError,
    exceptions.ClusterError,
    exceptions.OutOfMemoryError,
    exceptions.SlotNotCoveredError,
    exceptions.TryAgainError,
    TemporaryError,
    OSError,
)

# The error code, such as "BUSY", is the first word of a response. For an error in a script, Redis
# 6.2 puts a prefix of its own before the code.
_CODE = re.compile(r"(?:^|@user_script: ?\d+: +-)([A-Z]{3,}) ")
_TEMPORARY = ("BUSY", "CLUSTERDOWN", "LOADING", "MISCONF", "NOREPLICAS", "TRYAGAIN")
_REPLICA = "the server is a replica"
_DENIED_IN_SCRIPT = ("The user executing the script can't", "ACL failure in script")


def classified(error: exceptions.ResponseError) -> exceptions.RedisError:
    """Return an error response as the class that determines what to do. After a `ConnectionError`
    the connection is of no use: its server is no longer the primary.
    """
    text = str(error)
    match = _CODE.search(text)
    code = match[1] if match else ""
    is_replica = (
        isinstance(error, exceptions.ReadOnlyError | exceptions.MasterDownError)
        or code in ("READONLY", "MASTERDOWN")
        or (code == "UNBLOCKED" and "instance state changed" in text)
    )
    if is_replica:
        return exceptions.ConnectionError(f"{_REPLICA}: {text}")
    if type(error) is not exceptions.ResponseError:
        return error
    if code == "OOM":
        return exceptions.OutOfMemoryError(text)
    if any(phrase in text for phrase in _DENIED_IN_SCRIPT):
        return exceptions.NoPermissionError(text)
    return TemporaryError(text) if code in _TEMPORARY else error


def may_name_address(error: Exception) -> bool:
    """Return whether redis-py has worded an outage, which it does with the host and the port.

    The server's own responses name only its state.
    """
    if isinstance(error, exceptions.ResponseError | exceptions.BusyLoadingError):
        return False
    return isinstance(error, OUTAGES) and not str(error).startswith(_REPLICA)


def name_command(error: exceptions.NoPermissionError, command: Sequence[Any]) -> None:
    """Put a denied command and its keys into the message. Redis names at most one of the two."""
    name, *arguments = command
    if name in ("EVAL", "EVALSHA"):
        key_count = int(arguments[1])
        keys = arguments[2 : 2 + key_count]
    elif b"STREAMS" in arguments:
        # After STREAMS come the keys, and then an id for each.
        rest = arguments[arguments.index(b"STREAMS") + 1 :]
        keys = rest[: len(rest) // 2]
    else:
        keys = [] if name == "SCRIPT LOAD" else arguments[:1]
    names = [key.decode(errors="replace") if isinstance(key, bytes) else str(key) for key in keys]
    on = f" on {', '.join(names)}" if names else ""
    note_denied(error, f"{name}{on}")


def note_denied(error: exceptions.NoPermissionError, command: str) -> None:
    """Put what was denied into the message, once: a cluster client nests commands."""
    if _RESPONSE not in vars(error):
        vars(error)[_RESPONSE] = str(error)
        error.args = (f"for {command}: {error}",)


def response_of(error: exceptions.NoPermissionError) -> str:
    """Return the message as Redis has sent it."""
    return str(vars(error).get(_RESPONSE, error))


def rejection(error: BaseException) -> str | None:
    """Return what Redis denied, if the error is about a login or a permission."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, exceptions.AuthenticationError):
            return f"Redis rejected the login: {cause}"
        if isinstance(cause, exceptions.NoPermissionError):
            separator = " " if _RESPONSE in vars(cause) else ": "
            return f"Redis denied permission{separator}{cause}"
        cause = cause.__cause__
    return None
