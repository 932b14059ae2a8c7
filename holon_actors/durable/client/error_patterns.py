"""Turns the text of an error into its *pattern*, which the errors of one cause share.

"HTTP 503 for order 17" and "HTTP 503 for order 18" both become "HTTP 503 for order #". An HTTP
status stays, because 503 and 402 are different causes. Only the words around a number tell a status
from an id, so "order 503" is masked.
"""

from __future__ import annotations

import re
from http import HTTPStatus

PLACEHOLDER = "#"

_VARIABLE = re.compile(
    r"""
    (?<![\w.+-])[\w.+-]++@\w[\w.-]*\w                    # an email address
    | \b[\da-fA-F]{8}(?:-[\da-fA-F]{4}){3}-[\da-fA-F]{12}\b  # a UUID
    | \b[A-Za-z_]*+\d\w*(?:[.,:]\d\w*)*                  # a number, or a word with a digit
    | \b[a-f]{8,}\b                                      # a hexadecimal id without a digit
    | \b[a-z]++_(?=[a-z]*[A-Z])[A-Za-z]{12,}\b           # an id such as cus_NffrFeUfNVxHib
    """,
    re.ASCII | re.VERBOSE,
)
# Proxies and providers also use statuses from 520 on, which no standard names.
_PHRASES = {str(status): "Server Error" for status in range(520, 531)} | {
    str(status.value): status.phrase for status in HTTPStatus if status >= 300
}
_BEFORE_STATUS = re.compile(
    r"(?:http(?:/[\d.]+)?|status|code|error|response|failed|->|\d:"
    r"|\b(?:returned|returns|responded|replied|answered|answers|said|says|received|got))"
    r"(?: with)?(?: an?)?[\s:=(\['\"]*$",
    re.IGNORECASE,
)
_CONTEXT = 32  # The characters on each side of a number that may show it to be a status.


def pattern_of(error: str) -> str:
    """Return "Class: message" with the ids and numbers in the message masked."""
    error_class, colon, message = error.partition(": ")

    def masked(part: re.Match[str]) -> str:
        return part[0] if _is_status(part, error_class) else PLACEHOLDER

    return error_class + colon + _VARIABLE.sub(masked, message)


def _is_status(number: re.Match[str], error_class: str) -> bool:
    phrase = _PHRASES.get(number[0])
    if phrase is None:
        return False
    start, end = number.span()
    before = number.string[max(start - _CONTEXT, 0) : start]
    after = number.string[end : end + _CONTEXT].lstrip(" :(-")
    if before in ("", "(", "["):
        return error_class != "KeyError"  # The message of a `KeyError` is the key.
    # In lower case, the phrases below 500 also follow ids, as in "order 404 not found".
    is_server_error = int(number[0]) >= 500 and after.lower().startswith(phrase.lower())
    has_phrase = is_server_error or after.startswith((phrase, "Client Error", "Server Error"))
    return has_phrase or _BEFORE_STATUS.search(before) is not None
