"""What a reverse proxy says about a request: the client's address, and the path in front of
ours.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection
from ipaddress import IPv6Address, ip_address, ip_network

from holon_actors.errors import ConfigError
from holon_actors.integrations.http.messages import Request, Response
from holon_actors.util.headers import joined

__all__ = ["with_proxies"]

AnswerRequest = Callable[[Request], Awaitable[Response]]

_PREFIX = re.compile(r"(/[^/\\?#\s]+)*/?")  # a path on this host: "//other" would leave it
_FOR = re.compile(r'(?:^|;)\s*for\s*=\s*"?([^";]*)', re.IGNORECASE)
_WITH_PORT = re.compile(r"\[(.*)\](?::\d+)?|([\d.]+):\d+")


class TrustedProxies:
    """The addresses whose forwarded headers count. Raises `ConfigError` for an invalid one."""

    def __init__(self, addresses: Collection[str]) -> None:
        texts = [addresses] if isinstance(addresses, str) else addresses
        self._trusts_all = "*" in texts
        try:
            self._networks = [ip_network(each, strict=False) for each in texts if each != "*"]
        except ValueError as error:
            expected = 'expected IP addresses, networks such as "10.0.0.0/8", or "*"'
            raise ConfigError(f"trusted_proxies: {error}; {expected}") from None

    def trusts(self, address: str) -> bool:
        """Return whether an address is that of a proxy."""
        if self._trusts_all:
            return True
        try:
            parsed = ip_address(address)
        except ValueError:
            return False
        if isinstance(parsed, IPv6Address):
            parsed = parsed.ipv4_mapped or parsed
        return any(parsed in network for network in self._networks)

    def client_of(self, peer: str, hops: list[str]) -> str:
        """Return the last address that is no proxy's. A client can make up those before it."""
        for hop in reversed(hops):
            with_port = _WITH_PORT.fullmatch(hop)
            try:
                peer = str(ip_address(hop if with_port is None else with_port[1] or with_port[2]))
            except ValueError:
                break
            if self._trusts_all or not self.trusts(peer):
                break
        return peer


def with_proxies(answer: AnswerRequest, root_path: str, trusted: Collection[str]) -> AnswerRequest:
    """Answer below `root_path`, whether or not the proxy has removed it from the path, and believe
    the forwarded headers of trusted proxies. Raises `ConfigError`.
    """
    if not _PREFIX.fullmatch(root_path):
        raise ConfigError(f'root_path={root_path!r}: expected a path such as "/api"')
    root, proxies = root_path.rstrip("/"), TrustedProxies(trusted)

    async def forwarded(request: Request) -> Response:
        prefix = root
        if root and request.path.startswith(f"{root}/"):
            request.remove_prefix(root)
        if trusted and proxies.trusts(request.peer):
            headers = joined(request.headers.items())
            request.peer = proxies.client_of(request.peer, _hops(headers))
            said = headers.get("x-forwarded-prefix", "")
            prefix = root or (said.rstrip("/") if _PREFIX.fullmatch(said) else "")
        if not request.prefix.startswith(prefix):
            request.prefix = prefix + request.prefix
        return await answer(request)

    return forwarded


def _hops(headers: dict[str, str]) -> list[str]:
    if "x-forwarded-for" in headers:
        return [each.strip() for each in headers["x-forwarded-for"].split(",")]
    found = (_FOR.search(each) for each in headers.get("forwarded", "").split(","))
    return ["" if each is None else each[1].strip() for each in found]
