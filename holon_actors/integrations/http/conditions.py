"""Conditional requests, as in section 13 of RFC 9110.

They are evaluated after the flow has run, so only for GET and HEAD. A flow that writes checks
`If-Match` itself.
"""

import re
from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime

from holon_actors.integrations.http.messages import Request, Response
from holon_actors.integrations.http.problems import problem

READS = ("GET", "HEAD")
# One ETag in a list. A quoted tag may contain commas. A tag without quotes is invalid, but is
# accepted because flows send such tags.
_TAG = re.compile(r'(?:W/)?"[^"]*"|[^,\s]+')
# The headers that a 304 leaves out. It keeps `Content-Type`, which existing clients may read.
_OF_BODY = ("Content-Length", "Content-Disposition", "Content-Encoding")


def unmet_condition(request: Request, response: Response) -> Response | None:
    """Return the 304 or 412 that replaces a response, or None if the response is to be sent."""
    if request.method not in READS or response.status >= 300:
        return None
    conditions = request.headers
    headers = response.headers
    if "if-match" in conditions:
        if not _has_tag(conditions["if-match"], headers.get("ETag"), is_strong=True):
            return problem(412, "the current version does not match If-Match")
    elif "if-unmodified-since" in conditions and _is_newer(
        headers, conditions["if-unmodified-since"]
    ):
        return problem(412, "the current version is newer than If-Unmodified-Since")
    if "if-none-match" in conditions:
        is_current = _has_tag(conditions["if-none-match"], headers.get("ETag"), is_strong=False)
    else:
        is_current = (
            "if-modified-since" in conditions
            and _is_newer(headers, conditions["if-modified-since"]) is False
        )
    if not is_current:
        return None
    without_body = {name: value for name, value in headers.items() if name not in _OF_BODY}
    return Response(
        status=304, headers=without_body, cookies=response.cookies, exposed=response.exposed
    )


def allows_range(request: Request, response_headers: Mapping[str, str]) -> bool:
    """Return whether `If-Range` is absent, or names the version in the response's headers."""
    validator = request.headers.get("if-range")
    if validator is None:
        return True
    return not validator.startswith("W/") and validator in (
        response_headers.get("ETag"),
        response_headers.get("Last-Modified"),
    )


def _has_tag(header: str, tag: str | None, *, is_strong: bool) -> bool:
    """Return whether a header lists the ETag `tag`.

    With `is_strong`, a weak tag (`W/"..."`) never matches.
    """
    listed = _TAG.findall(header)
    if listed == ["*"]:
        return True
    if tag is None:
        return False
    if is_strong:
        return not tag.startswith("W/") and tag in listed
    return tag.removeprefix("W/") in [candidate.removeprefix("W/") for candidate in listed]


def _is_newer(response_headers: Mapping[str, str], since: str) -> bool | None:
    """Return whether `Last-Modified` is after a date, or None if either is no date."""
    modified = _date_of(response_headers.get("Last-Modified", ""))
    limit = _date_of(since)
    return None if modified is None or limit is None else modified > limit


def _date_of(text: str) -> datetime | None:
    if text.count(",") > 1:  # A list of dates is invalid.
        return None
    try:
        date = parsedate_to_datetime(text)
    except ValueError, OverflowError:
        return None
    return date if date.tzinfo else date.replace(tzinfo=UTC)
