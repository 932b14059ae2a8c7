"""Finds the store of a Django project in its settings.

The *store* is the database in which Holon keeps the project's jobs.

`HOLON["STORE"]` names a store. Without it, the store is in the project's PostgreSQL database, or in
the file `holon.db` beside its SQLite file. Tests get a store in memory.

`jobs` is the client of that store. It is loaded at its first use, so that this module stays quick
to import.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache, partial
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, unquote, urlencode, urlsplit

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.db import DEFAULT_DB_ALIAS, connections
from django.utils.functional import SimpleLazyObject, new_method_proxy
from django.utils.module_loading import import_string

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.util.wire_names import wire_named

if TYPE_CHECKING:
    from holon_actors import blocking


# The keys of an entry of Django's `DATABASES`, with the names that libpq has for them.
_LOGIN = {"NAME": "dbname", "USER": "user", "PASSWORD": "password", "HOST": "host", "PORT": "port"}
_CHOICES = 'HOLON = {"DATABASE": alias} or {"STORE": address}'


@wire_named("holon.InvalidDjangoSettings")
class InvalidSettings(ConfigError, ImproperlyConfigured):
    """The settings of the project name no usable store."""


@dataclass(frozen=True)
class ProjectStore:
    """A store, and the database whose transactions it follows."""

    address: str = field(repr=False)  # The address may have a password.
    alias: str = DEFAULT_DB_ALIAS  # the name of the database in `DATABASES`
    # Whether the store's tables are in that database, so that its writes can join a transaction.
    is_in_database: bool = False


def project_store() -> ProjectStore:
    """Return the project's store, or the tests' store. Raises `ConfigError` and `MissingExtra`."""
    # Django has no public sign of `setup_test_environment`: `mail.outbox` also exists without it.
    state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    return _store(is_test=hasattr(state, "saved_data"))


def with_options(address: str, **options: str | None) -> str:
    """Add options to the URL of a PostgreSQL store. Other stores have none."""
    url = re.match(r"postgres(?:ql)?://(?:[^@/]*@)?[^?]*(?P<query>\?)?", address)
    query = "&".join(f"{key}={quote(text)}" for key, text in options.items() if text is not None)
    if not url or not query:
        return address
    separator = "&" if url["query"] else "?"
    return f"{address}{separator}{query}"


def _forget_store(setting: str, **_: Any) -> None:
    if setting == "HOLON":
        _store.cache_clear()


setting_changed.connect(_forget_store)


@cache
def _store(*, is_test: bool) -> ProjectStore:
    holon_settings = _check_settings(getattr(settings, "HOLON", {}))
    alias = holon_settings.get("DATABASE", DEFAULT_DB_ALIAS)
    if is_test:
        return ProjectStore(":memory:", alias)
    create = None if holon_settings.get("CREATE", True) else "false"
    options = {"schema": holon_settings.get("SCHEMA"), "create": create}
    if "STORE" in holon_settings:
        return _store_at(with_options(os.fspath(holon_settings["STORE"]), **options))
    database = connections[alias]
    if database.vendor == "postgresql":
        url = with_options(_url_of(database.settings_dict), **options)
        return ProjectStore(url, alias, is_in_database=True)
    if database.vendor != "sqlite" or database.is_in_memory_db():
        raise InvalidSettings(
            f"the database {alias!r} is neither PostgreSQL nor a SQLite file, so Holon needs"
            f" another store: set {_CHOICES}"
        )
    name = os.fspath(database.settings_dict["NAME"])
    if name.startswith("file:"):
        name = unquote(urlsplit(name).path)
    file = Path(name)
    return ProjectStore(str(file.absolute().with_name("holon.db")), alias)


def _check_settings(holon_settings: object) -> Mapping[str, Any]:
    """Return the setting `HOLON`. Raises `InvalidSettings` if a key or a value is invalid."""
    if not isinstance(holon_settings, Mapping):
        raise InvalidSettings(f"HOLON is a {type(holon_settings).__name__}: expected {_CHOICES}")
    location_keys = [key for key in holon_settings if key not in ("SCHEMA", "CREATE", "TASKS")]
    if location_keys not in ([], ["DATABASE"], ["STORE"]):
        raise InvalidSettings(f"HOLON has the keys {list(holon_settings)}: expected {_CHOICES}")
    for key, kind in (("SCHEMA", str), ("CREATE", bool)):
        if key in holon_settings and not isinstance(holon_settings[key], kind):
            raise InvalidSettings(f'HOLON["{key}"]: expected a {kind.__name__}')
    if not isinstance(holon_settings.get("STORE", ""), str | os.PathLike):
        raise InvalidSettings('HOLON["STORE"]: expected a path or "postgresql://..."')
    aliases = list(connections)
    if holon_settings.get("DATABASE", DEFAULT_DB_ALIAS) not in aliases:
        raise InvalidSettings(
            f'HOLON["DATABASE"] is {holon_settings["DATABASE"]!r}, but DATABASES has only {aliases}'
        )
    return holon_settings


def _store_at(address: str) -> ProjectStore:
    """Return the store at an address, which may be in one of the project's databases."""
    place = _place_of(address)
    for database in connections.all():
        if database.vendor == "postgresql":
            login = database.settings_dict
            if place == (login["HOST"], str(login["PORT"] or 5432), login["NAME"]):
                return ProjectStore(address, database.alias, is_in_database=True)
    return ProjectStore(address)


def _place_of(address: str) -> tuple[str, str, str] | None:
    """Return the host, the port and the database in a URL, or None if it has no host."""
    with suppress(ValueError):  # Opening the store reports an invalid URL.
        url = urlsplit(address)
        if url.hostname:
            return url.hostname, str(url.port or 5432), unquote(url.path[1:])
    return None


def _url_of(database: Mapping[str, Any]) -> str:
    """Return the PostgreSQL URL for an entry of Django's `DATABASES`."""
    options = _libpq_options(database["OPTIONS"])
    options |= {name: str(database[key]) for key, name in _LOGIN.items() if database[key]}
    authority = f"{quote(options.pop('user'), safe='')}@" if "user" in options else ""
    # A socket, an IPv6 address or a list of hosts stays in the query.
    if re.fullmatch(r"[\w.-]+", options.get("host", "")):
        authority += options.pop("host")
        if "port" in options:
            authority += f":{options.pop('port')}"
    name = quote(options.pop("dbname", ""), safe="")
    return f"postgresql://{authority}/{name}?{urlencode(options, quote_via=quote)}".removesuffix(
        "?"
    )


def _libpq_options(database_options: Mapping[str, Any]) -> dict[str, str]:
    """Return `OPTIONS` without those of Django and of its driver, such as "pool"."""
    if find_spec("psycopg") is None:
        raise MissingExtra("postgres", "a store in PostgreSQL")
    from psycopg.pq import Conninfo  # noqa: PLC0415  # an extra

    keywords = {option.keyword.decode() for option in Conninfo.get_defaults()}
    options = {
        key: str(value)
        for key, value in database_options.items()
        if key in keywords and value is not None
    }
    role = database_options.get("assume_role")
    # The store uses the same role, so that the application can write to its tables.
    if role:
        escaped = re.sub(r"[\\\s]", r"\\\g<0>", role)
        options["options"] = f"{options.get('options', '')} -c role={escaped}".lstrip()
    return options


class _LazyClient(SimpleLazyObject):
    """Loads the client at its first use: every `manage.py` command imports the views."""

    __repr__ = new_method_proxy(repr)


jobs: blocking.DurableEngine = _LazyClient(partial(import_string, f"{__package__}.client.jobs"))
