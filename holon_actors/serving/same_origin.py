"""Tells the requests of a server's own pages from those of other sites, for flows and dashboard."""

from collections.abc import Mapping


def is_same_origin(headers: Mapping[str, str]) -> bool:
    """Return False if a browser has sent a request for a page of another origin. The names of the
    headers are in lower case.
    """
    if "sec-fetch-site" in headers:
        return headers["sec-fetch-site"] in ("same-origin", "none")
    if "origin" not in headers:
        return True
    # Browsers send `Sec-Fetch-Site` only over TLS and to loopback. A proxy may have replaced
    # `Host`, and no page can set `X-Forwarded-Host` without a preflight.
    _, _, host = headers["origin"].lower().partition("://")
    own_hosts = (headers.get(name, "").lower() for name in ("host", "x-forwarded-host"))
    return bool(host) and host in own_hosts
