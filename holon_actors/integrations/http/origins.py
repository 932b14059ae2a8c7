"""Keeps web pages of other origins from calling flows through their visitors' browsers.

Before most requests to another origin, a browser asks the server for permission, in a *preflight*.
It does not ask for a GET, which changes nothing, or for a POST that a form could have sent. Such a
POST may have any body or none, so it could call any flow, also on loopback or with a user's
cookies. Browsers name the page's origin in it, and other clients name none.
"""

from collections.abc import Collection

from holon_actors.integrations.http.messages import Request
from holon_actors.serving.same_origin import is_same_origin

OTHER_PAGE = "a page of another origin may not call this server: allow it with cors= or --cors"

# See https://fetch.spec.whatwg.org/#cors-safelisted-request-header.
_WITHOUT_PREFLIGHT = ("application/x-www-form-urlencoded", "multipart/form-data", "text/plain")


def is_from_other_page(request: Request, allowed: Collection[str]) -> bool:
    """Return whether a request with an `Origin` has come without a preflight, from a page that is
    neither the server's own nor `allowed`.
    """
    headers = request.headers
    origin = headers["origin"]
    if origin in allowed or "*" in allowed or not _needs_no_preflight(request):
        return False
    return not is_same_origin(headers)


def _needs_no_preflight(request: Request) -> bool:
    headers = request.headers
    # A browser adds a password by itself, but never a bearer token.
    has_token = headers.get("authorization", "").lower().startswith("bearer ")
    if request.method != "POST" or has_token:
        return False
    content_type = headers.get("content-type", "").strip().lower()
    return not content_type or content_type.startswith(_WITHOUT_PREFLIGHT)
