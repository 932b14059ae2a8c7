"""HTTP requests to a registry of nodes, such as Consul or etcd, with aiohttp.

This is the only module of the mesh that imports aiohttp, which is an optional dependency. A URL may
contain a password, so no error text here repeats the URL.
"""

import base64
from ssl import SSLContext, create_default_context
from typing import Any, Self
from urllib.parse import unquote, urlsplit

import aiohttp

from holon_actors.errors import ConfigError
from holon_actors.mesh.discovery.following import SourceFailed

CONNECT_S = 3.0
TIMEOUT_S = 5.0

# A ValueError comes from a response that is no JSON, a KeyError from one that lacks something.
HTTP_ERRORS: tuple[type[Exception], ...] = (
    SourceFailed,
    aiohttp.ClientError,
    OSError,
    ValueError,
    KeyError,
)


class HttpClient:
    """Where a registry is, and who asks. `user` and `password` are those in the URL."""

    def __init__(self, url: str, discovery: str, ssl: SSLContext | None) -> None:
        try:
            parts = urlsplit(url)
            _, _, host_port = parts.netloc.rpartition("@")
            is_http = parts.scheme in ("http", "https")
            has_address = bool(parts.hostname) and parts.port != 0
            is_list = "," in host_port + parts.path
            valid = is_http and has_address and not is_list
        except ValueError:
            valid = False
        if not valid:  # The error does not repeat the URL, which may contain a password.
            raise ConfigError(f"{discovery}(url): expected a URL such as http://127.0.0.1:2379")
        if ssl is not None and parts.scheme != "https":
            raise ConfigError(f"{discovery}: certificates need a URL that starts with https://")
        self.scheme = parts.scheme
        self.user = unquote(parts.username or "")
        self.password = unquote(parts.password or "")
        self._base = f"{parts.scheme}://{host_port}{parts.path.rstrip('/')}"
        self._ssl = ssl
        if ssl is None and parts.scheme == "https":
            # Without a context, what a connection checks would depend on the version of aiohttp.
            self._ssl = create_default_context()

    @property
    def basic_auth(self) -> dict[str, str]:
        """The header for user and password, if there are any."""
        if not self.user:
            return {}
        pair = base64.b64encode(f"{self.user}:{self.password}".encode()).decode()
        return {"Authorization": f"Basic {pair}"}

    def session(self, headers: dict[str, str] | None = None) -> HttpSession:
        """Return connections for an `async with` block."""
        return HttpSession(self._base, headers or {}, self._ssl)


class HttpSession:
    """Connections to a registry."""

    def __init__(self, base: str, headers: dict[str, str], ssl: SSLContext | None) -> None:
        self._base = base
        self.headers = headers
        self._ssl = ssl

    async def __aenter__(self) -> Self:
        connector = aiohttp.TCPConnector(ssl=self._ssl) if self._ssl else aiohttp.TCPConnector()
        self._session = aiohttp.ClientSession(connector=connector)
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self._session.close()

    def request(self, method: str, path: str, silence_s: float = TIMEOUT_S, **options: Any) -> Any:
        """Return a response to await or to enter. `silence_s` is how long the server may send
        nothing. Redirects are not followed, as the headers may contain a secret.
        """
        connect_s = min(CONNECT_S, silence_s)
        timeout = aiohttp.ClientTimeout(total=None, connect=connect_s, sock_read=silence_s)
        return self._session.request(
            method,
            self._base + path,
            headers=self.headers,
            timeout=timeout,
            allow_redirects=False,
            **options,
        )

    async def json(
        self, method: str, path: str, silence_s: float = TIMEOUT_S, **options: Any
    ) -> tuple[Any, Any]:
        """Return the body and the headers of a response. Raises one of `HTTP_ERRORS`."""
        async with self.request(method, path, silence_s, **options) as response:
            check_status(response)
            # Some servers label their JSON as plain text.
            return await response.json(content_type=None), response.headers


def check_status(response: Any) -> None:
    """Raise `SourceFailed` for a response other than 200."""
    if response.status in (401, 403):
        raise SourceFailed(
            f"HTTP status {response.status}: check the login or token, and its permissions"
        )
    if response.status != 200:
        raise SourceFailed(f"HTTP status {response.status}")
