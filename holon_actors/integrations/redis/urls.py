"""Parses the URL of a Redis server, cluster or Sentinel.

redis-py parses only the URL of a single server, and leaves many options as strings. Here each
option is converted and used, or rejected with a reason. `connection.connect` lists the forms.
"""

import logging
from collections import Counter
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, quote, urlsplit

from redis.asyncio.connection import parse_url

_DEFAULT_PORTS = {"": 6379, "cluster": 6379, "sentinel": 26379}
_FLAGS = (
    "ssl",
    "ssl_check_hostname",
    "socket_keepalive",
    "retry_on_timeout",
    "require_full_coverage",
    "dynamic_startup_nodes",
    "read_from_replicas",
    "decode_responses",
)
_FALSE = ("0", "f", "false", "n", "no", "off")
_TRUE = ("1", "t", "true", "y", "yes", "on")
_NUMBERS = (
    "reinitialize_steps",
    "socket_read_size",
    "min_other_sentinels",
    "connection_error_retry_attempts",
)
_FILES = ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile")
# These options take Python objects, or Holon's own retries replace them.
_NOT_IN_URLS = (
    "retry",
    "retry_on_error",
    "cluster_error_retry_attempts",
    "connection_class",
    "credential_provider",
    "parser_class",
    "address_remap",
    "startup_nodes",
)

_logger = logging.getLogger("holon_actors")


@dataclass(frozen=True, slots=True)
class RedisUrl:
    """The parts of a URL."""

    kind: str  # "cluster", "sentinel", or "" for a single server
    addresses: list[tuple[str, int]]  # empty for a Unix socket
    primary: str  # the name by which Sentinel knows the primary, or ""
    uses_tls: bool
    options: dict[str, Any]  # the arguments for redis-py, including login and database


def parse(url: str) -> RedisUrl:
    """Parse a URL. Raises `ValueError`, whose message has no password."""
    scheme, _, rest = url.partition("://")
    base, _, kind = scheme.lower().partition("+")
    if scheme != "unix" and (base not in ("redis", "rediss") or kind not in _DEFAULT_PORTS):
        raise ValueError(
            "a URL starts with redis://, redis+cluster://, redis+sentinel:// (rediss for TLS) "
            "or unix://"
        )
    place, _, query = rest.partition("?")
    authority, _, path = place.partition("/")
    login, at_sign, hosts = authority.rpartition("@")
    if "#" in url or (scheme != "unix" and "@" in path):
        raise ValueError("write # as %23, and / in a password as %2F")
    # urllib would take a password's square brackets for an IPv6 address, and quote it in an error.
    escaped_login = quote(login, safe="%:\t\r\n")
    if scheme == "unix":
        escaped_url = f"unix://{escaped_login}{rest.removeprefix(login)}"
        return RedisUrl("", [], "", False, _options(escaped_url, query))
    addresses = [_address(host, _DEFAULT_PORTS[kind]) for host in hosts.split(",")]
    if len(addresses) > 1 and not kind:
        raise ValueError("several addresses need redis+cluster:// or redis+sentinel://")
    primary = ""
    if kind == "sentinel":
        primary, _, path = path.partition("/")
        if not primary:
            raise ValueError("the name of the primary is missing: redis+sentinel://HOST:PORT/NAME")
    options = _options(f"redis://{escaped_login}{at_sign}?{query}", query)
    _set_database(options, path.strip("/"), kind)
    return RedisUrl(kind, addresses, primary, _uses_tls(base, options), options)


def _address(text: str, default_port: int) -> tuple[str, int]:
    try:
        parts = urlsplit(f"//{text}")
        return parts.hostname or "localhost", parts.port or default_port
    except ValueError:
        raise ValueError("an address is HOST:PORT. In a password, write ? as %3F") from None


def _options(url: str, query: str) -> dict[str, Any]:
    """Return the options of a single server's URL, checked and converted."""
    pairs = parse_qsl(query)
    for name, count in Counter(name for name, _ in set(pairs)).items():
        if count > 1:
            raise ValueError(f"{name} has several values")
    options: dict[str, Any] = dict(parse_url(url))
    for name, value in pairs:
        if name in _NOT_IN_URLS:
            raise ValueError(f"{name} cannot be set in a URL")
        if name in _FILES and not Path(value).is_file():
            raise ValueError(f"{name}: there is no file {value}")
        if name in ("username", "password") and options[name] != value:
            raise ValueError(f"{name} has several values")
        options[name] = _converted(name, value, options[name])
    if options.pop("decode_responses", False):
        _warn_of_decoding()
    # This option only changes the shape of responses, which no code of the user's gets to see.
    options.pop("legacy_responses", None)
    return options


@cache  # once in a process
def _warn_of_decoding() -> None:
    """Warn that `decode_responses` is ignored.

    It is no error, so that other clients can share the URL.
    """
    _logger.warning(
        "decode_responses in a Redis URL has no effect on Holon, which decodes values itself: "
        "pass it to your own client as an argument"
    )


def _converted(name: str, text: str, parsed: Any) -> Any:
    """Return the value of an option whose `text` redis-py has parsed as `parsed`.

    redis-py leaves some flags and numbers as strings, and would then take "false" for true.
    """
    if name in _FLAGS:
        if text.lower() not in _FALSE + _TRUE:
            raise ValueError(f"{name} is true or false, not {text!r}")
        return text.lower() in _TRUE
    if name in _NUMBERS:
        if not text.isdecimal():
            raise ValueError(f"{name} is a number, not {text!r}")
        return int(text)
    return parsed


def _set_database(options: dict[str, Any], path: str, kind: str) -> None:
    """Put the database number in a URL's path into `options`. Raises `ValueError`."""
    if path:
        if not path.isdecimal():
            raise ValueError(f"the database is a number, not {path!r}")
        if options.setdefault("db", int(path)) != int(path):
            raise ValueError(f"the path says database {path}, but db={options['db']}")
    if kind == "cluster" and options.pop("db", 0):
        raise ValueError("a cluster has database 0 only")


def _uses_tls(scheme: str, options: dict[str, Any]) -> bool:
    """Return whether to use TLS, and take "ssl" out of `options`. Raises for a contradiction."""
    uses_tls = bool(options.pop("ssl", scheme == "rediss"))
    if scheme == "rediss" and not uses_tls:
        raise ValueError("ssl=false contradicts rediss")
    for name in options:
        if name.startswith("ssl_") and not uses_tls:
            raise ValueError(f"{name} needs TLS: start the URL with rediss")
    return uses_tls
