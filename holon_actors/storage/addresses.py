"""Finds the store for an address: a SQLite file, a PostgreSQL URL or ":memory:".

No error repeats an address that may contain a password.
"""

import os
import re
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.storage.memory_store import LoopClock, MemoryStore
from holon_actors.storage.store import Store

_EXPECTED = 'expected the path of a SQLite file, "sqlite:///PATH", "postgresql://..." or ":memory:"'
_SQLITE = "sqlite:///"
_POSTGRES = ("postgresql://", "postgres://")
# A scheme with one slash counts too, because `Path` turns two slashes into one.
_SCHEME = re.compile(r"\s*([A-Za-z][\w+.-]*:/+|(?:sqlite|postgres|postgresql|file|jdbc):)")
_CREDENTIALS = re.compile(r"^[^/]*:.*@|(^|[\s;?&])(host|dbname|user|password)\s*=", re.IGNORECASE)


def store_at(
    address: str | os.PathLike[str] | Store, *, create: bool = True, is_copy_target: bool = False
) -> Store:
    """Return the store at an address, without connecting to it. Raises `ConfigError` and
    `MissingExtra`.

    Without `create`, the first operation fails if the store does not exist. Without
    `is_copy_target`, it fails if the store is an incomplete copy.
    """
    if not isinstance(address, str | os.PathLike):
        if not all(hasattr(address, name) for name in ("name", "read", "commit", "close")):
            kind = "None" if address is None else f"a {type(address).__name__}"  # type: ignore[redundant-expr]
            raise ConfigError(f"the store is {kind}: {_EXPECTED}")
        return address
    text = os.fsdecode(address)
    if text.startswith(_POSTGRES):
        return _postgres_store(text, create, is_copy_target)
    path = _path_of(text)
    if path == ":memory:":
        return MemoryStore(LoopClock())
    from holon_actors.storage.sqlite_store import SqliteStore  # noqa: PLC0415 - Python may lack it

    file = Path(os.path.expanduser(path))  # noqa: PTH111 - never raises
    return SqliteStore(file, create=create, is_copy_target=is_copy_target)


def address_of(store: Store) -> Callable[[], str] | None:
    """Return a function that returns the address for `reopen`, which may contain a password.
    Returns None if another process cannot open the store, as with any class of the user.
    """
    is_built_in = type(store).__module__.startswith(f"{__package__}.")
    return getattr(store, "address", None) if is_built_in else None


def reopen(address: str) -> Store:
    """Return the existing store at an address from `address_of`."""
    if address.startswith(_POSTGRES):
        return _postgres_store(address, create=False)
    from holon_actors.storage.sqlite_store import SqliteStore  # noqa: PLC0415 - Python may lack it

    return SqliteStore(Path(address), create=False)


def _path_of(address: str) -> str:
    if address.startswith(_SQLITE):
        address = address.removeprefix(_SQLITE)
        if "?" in address:
            raise ConfigError(f'the address of a store takes no options after "{_SQLITE}PATH"')
    elif Path(address).drive:
        pass  # On Windows, the start of `C:/jobs.db` only looks like a scheme.
    elif scheme := _SCHEME.match(address):
        raise ConfigError(f"the address of the store starts with {scheme[0]!r}: {_EXPECTED}")
    elif _CREDENTIALS.search(address):
        raise ConfigError(f"the address of the store has a login but no scheme: {_EXPECTED}")
    if not address.strip():
        raise ConfigError(f"the address of the store is empty: {_EXPECTED}")
    if "\0" in address:
        raise ConfigError(f"the address of the store contains a null character: {_EXPECTED}")
    return address


def _postgres_store(url: str, create: bool, is_copy_target: bool = False) -> Store:
    if find_spec("psycopg") is None:
        raise MissingExtra("postgres", "a store in PostgreSQL")
    from holon_actors.storage.postgres_store import PostgresStore  # noqa: PLC0415 - an extra

    return PostgresStore(url, create=create, is_copy_target=is_copy_target)
