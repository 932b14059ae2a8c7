"""The directory in which `holon serve --processes` starts its processes.

A deploy may switch a link, such as `/srv/current`, to the directory of a new release. The kernel
knows only the directory that the link has led to, but a shell leaves the link in `PWD`.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from holon_actors.storage.addresses import store_at

__all__ = ["linked_directory", "pinned_store"]


def linked_directory() -> str | None:
    """Return the path of the working directory, if it was reached through a link."""
    path = Path(os.environ.get("PWD", ""))
    with suppress(OSError):
        if path.is_absolute() and path != Path.cwd() and path.samefile("."):
            return str(path)
    return None


def pinned_store(address: str) -> str:
    """Return an address of the same store that does not depend on the working directory, so that
    new processes take over the jobs of the old ones. Raises `ConfigError`.
    """
    if address.startswith(("postgres:", "postgresql:")):
        return address
    return os.path.realpath(store_at(address).name)
