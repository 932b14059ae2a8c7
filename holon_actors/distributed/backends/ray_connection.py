"""The connection to Ray. Ray has one for the whole process, so all coordinators share it.

If the program has called `ray.init`, the connection is the program's. Otherwise the first
coordinator opens it, and the last one closes it. All functions block.
"""

from dataclasses import dataclass, field
from threading import Lock

import ray
from ray.util.client import ray as ray_client

from holon_actors.distributed.backends.ray_private import client_address


@dataclass(slots=True)
class _Shared:
    lock: Lock = field(default_factory=Lock)
    # The objects that have called `acquire`, and not yet `release`.
    users: set[object] = field(default_factory=set)
    opened: object = None  # The connection's `_identity`, if a coordinator has opened it.


_shared = _Shared()


def acquire(user: object, address: str) -> None:
    """Connect to "auto" or to the HOST:PORT of Ray Client, unless that is done. Raises
    `ConnectionError`, also if the program is connected to another address.
    """
    with _shared.lock:
        if not ray.is_initialized():
            if _shared.opened is not None:
                _shared.opened = None
                _forget_broken_client()
            ray_address = "auto" if address == "auto" else f"ray://{address}"
            ray.init(address=ray_address)
            _shared.opened = _identity()
        elif address not in ("auto", client_address()):
            present = f"ray://{client_address()}" if is_client() else "a Ray cluster directly"
            raise ConnectionError(
                f"this program is already connected to {present}, and Ray has one connection for"
                " each process; pass 'ray://auto' to use that one"
            )
        _shared.users.add(user)


def release(user: object) -> None:
    """Disconnect, if nothing else needs the connection."""
    with _shared.lock:
        _shared.users.discard(user)
        if _shared.users or _shared.opened is None:
            return
        opened = _shared.opened
        _shared.opened = None
        if not ray.is_initialized():
            _forget_broken_client()
        elif _identity() == opened:  # Otherwise the program has opened its own connection since.
            ray.shutdown()


def check_connected() -> None:
    """Raise `ConnectionError` without a connection. Ray's functions would start a new cluster."""
    if not ray.is_initialized():
        raise ConnectionError("the connection to Ray was closed")


def is_client() -> bool:
    """Return whether the connection is one of Ray Client."""
    return bool(ray_client.is_connected())


def _forget_broken_client() -> None:
    """Drop what Ray Client still keeps of a connection that was lost."""
    if ray_client.get_context().client_worker is not None:
        ray_client.disconnect()


def _identity() -> object:
    """Return a value that tells the current connection from a later one."""
    if is_client():
        return ray_client.get_context().client_worker
    return ray.get_runtime_context().get_job_id()
