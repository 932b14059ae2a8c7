"""Conditional requests, as in section 13 of RFC 9110.

They are evaluated after the flow has run, so only for GET and HEAD. A flow that writes checks
`If-Match` itself.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime

from holon_actors.integrations.http.messages import Request, Response
from holon_actors.integrations.http.problems import problem

READS = ("GET", "HEAD")
# A tag may contain commas. One without quotes is invalid, but flows send such tags.
_TAG = re.compile(r'(?:W/)?"[^"]*"|[^,\s]+')
# A 304 keeps its `Content-Type`, which existing clients may read.
_OF_BODY = ("Content-Length", "Content-Disposition", "Content-Encoding")


def unmet_condition(request: Request, response: Response) -> Response | None:
    """Return the 304 or 412 that replaces a response, or None if the response is to be sent."""
    if request.method not in READS or response.status >= 300:
        return None
    asked, own = request.headers, response.headers
    if "if-match" in asked:
        if not _has_tag(asked["if-match"], own.get("ETag"), is_strong=True):
            return problem(412, "the current version does not match If-Match")
    elif "if-unmodified-since" in asked and _is_newer(own, asked["if-unmodified-since"]):
        return problem(412, "the current version is newer than If-Unmodified-Since")
    if "if-none-match" in asked:
        is_current = _has_tag(asked["if-none-match"], own.get("ETag"), is_strong=False)
    else:
        is_current = (
            "if-modified-since" in asked and _is_newer(own, asked["if-modified-since"]) is False
        )
    if not is_current:
        return None
    kept = {name: value for name, value in own.items() if name not in _OF_BODY}
    return Response(status=304, headers=kept, cookies=response.cookies, exposed=response.exposed)


def allows_range(request: Request, own: Mapping[str, str]) -> bool:
    """Return whether `If-Range` is absent, or names the version in the response's headers."""
    known = request.headers.get("if-range")
    if known is None:
        return True
    return not known.startswith("W/") and known in (own.get("ETag"), own.get("Last-Modified"))


def _has_tag(header: str, tag: str | None, *, is_strong: bool) -> bool:
    listed = _TAG.findall(header)
    if listed == ["*"]:
        return True
    if tag is None:
        return False
    if is_strong:
        return not tag.startswith("W/") and tag in listed
    return tag.removeprefix("W/") in [each.removeprefix("W/") for each in listed]


def _is_newer(own: Mapping[str, str], since: str) -> bool | None:
    """Return whether `Last-Modified` is after a date, or None if either is no date."""
    modified, limit = _date_of(own.get("Last-Modified", "")), _date_of(since)
    return None if modified is None or limit is None else modified > limit


def _date_of(text: str) -> datetime | None:
    if text.count(",") > 1:  # A list of dates is invalid.
        return None
    try:
        found = parsedate_to_datetime(text)
    except (ValueError, OverflowError):
        return None
    return found if found.tzinfo else found.replace(tzinfo=UTC)
