"""Starts `/system/admin`, and decides whether local clients can attach."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from holon_actors.actors._platform import RealPlatform
from holon_actors.actors.admin.actor import Admin
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.errors import ConfigError
from holon_actors.util.posix import IS_POSIX

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


_VISIBLE = ("tcp://", "ipc://")


def install(system: ActorSystem) -> None:
    """Start the `/system/admin` of a system.

    The actor also opens a local socket if the system runs on the real platform (not in a
    simulation) and either listens for other processes or asks for the socket, by `attach=True` or
    `HOLON_ATTACH=1`. Windows has no such sockets.
    """
    is_real = isinstance(system._platform, RealPlatform)
    is_listening = system.bind is not None and system.bind.startswith(_VISIBLE)
    is_requested = bool(system.attach) or os.environ.get("HOLON_ATTACH") == "1"
    opens_socket = IS_POSIX and is_real and (is_listening or is_requested)
    system._spawn_own(Admin, opens_socket, name="admin")


def admin_of(system: ActorSystem) -> ActorRef[Any]:
    """Return the `/system/admin` of a system of this process, which is started if need be. Raises
    `ConfigError` if the system lets no client attach.
    """
    admin = system.lookup("/system/admin")
    if admin is not None:
        return admin
    if system.attach is False:  # Once the actor existed, other nodes could reach it too.
        raise ConfigError(f"{system.name} has attach=False, so no client can attach to it")
    return system._spawn_own(Admin, False, name="admin")
