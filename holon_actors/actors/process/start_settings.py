"""The settings with which an actor's process starts. `process_child.main` applies them."""

from __future__ import annotations

import os
import pickle
from pathlib import Path
from typing import TYPE_CHECKING

from holon_actors.interprocess.processes import import_path

if TYPE_CHECKING:
    from holon_actors.actors.process.cell import ProcessCell
    from holon_actors.interprocess.log_records import Levels

__all__ = ["packed_settings"]

# Bits for the actors that one process spawns, and for the processes that an actor has had. With
# more than that, uids could collide with those of other actors.
_UIDS_BITS = 24
_STARTS_BITS = 24
# What an actor may read of its system. Keys stay in the system's process.
_OF_SYSTEM = (
    "name",
    "endpoint",
    "labels",
    "bind",
    "advertise",
    "insecure",
    "links",
    "heartbeat",
    "ask_timeout",
    "slow_handler",
    "max_actors",
)


def packed_settings(cell: ProcessCell, log_levels: Levels | None) -> bytes:
    """Return the settings for another process of an actor, pickled."""
    settings = {
        "spawn_spec": cell.spawn_spec,
        "variables": cell.next_variables(),
        "address": str(cell.address),
        "parent": str(cell._parent_ref().address),
        "is_guest": cell.is_guest,
        "uid_base": ((cell.uid << _STARTS_BITS) + cell.next_start()) << _UIDS_BITS,
        "system": {name: getattr(cell.system, name) for name in _OF_SYSTEM},
        "path": import_path(),
        "environ": dict(os.environ),
        "folder": _working_folder(),
        "log_levels": log_levels,
    }
    return pickle.dumps(settings)


def _working_folder() -> str | None:
    try:
        return str(Path.cwd())
    except OSError:  # it has been removed
        return None
