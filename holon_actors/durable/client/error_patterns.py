"""Turns the text of an error into its *pattern*, which the errors of one cause share.

"HTTP 503 for order 17" and "HTTP 503 for order 18" both become "HTTP 503 for order #". An HTTP
status stays, because 503 and 402 are different causes. Only the words around a number tell a status
from an id, so "order 503" is masked. A URL keeps its scheme and its host.
"""

import re
from http import HTTPStatus

PLACEHOLDER = "#"

_VARIABLE = re.compile(
    r"""
    (?P<url>
        (?: (?P<origin>\b[a-z]++://[^\s/?\#"<>]*+)(?=[/?]) | (?<=url:\ )(?=/) )
        (?: \([^\s()"]*\) | (?![,;]\w+=|',)[^\s"<>()] )*  # its path and its query,
        (?<!['`.,:;\]}])                                 # without the punctuation after it
    )
    | (?<![\w.+-])[\w.+-]++@\w[\w.-]*\w                  # an email address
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
_MEMBER_COUNT = re.compile(r" \(\d+ sub-exceptions?\)")
_CODE_NAME = re.compile(r"[^\W\d]\w*(?:\.[^\W\d]\w*)*")
_CONTEXT = 32  # The characters on each side of a number that may show it to be a status.


def pattern_of(error: str) -> str:
    """Return "Class: message" with the ids and numbers in the message masked."""
    error_class, colon, message = error.partition(": ")
    message = _MEMBER_COUNT.sub("", message)

    def masked(part: re.Match[str]) -> str:
        if part["url"]:
            return f"{_VARIABLE.sub(PLACEHOLDER, part['origin'] or '')}/{PLACEHOLDER}"
        return part[0] if _is_status(part, error_class) else PLACEHOLDER

    return error_class + colon + _VARIABLE.sub(masked, message)


def step_pattern(step: str, error: str) -> str:
    """Return the name of a failed step. It is masked if it may be that of an event with an id,
    which is so if no function can have it, or if the error quotes it.
    """
    if _CODE_NAME.fullmatch(step) and step not in error:
        return step
    return _VARIABLE.sub(PLACEHOLDER, step)


def class_and_status(error: str) -> str:
    """Return the class of an error, and its HTTP status if it has one."""
    error_class, _, message = error.partition(": ")
    for part in _VARIABLE.finditer(message):
        if _is_status(part, error_class):
            return f"{error_class} {part[0]}"
    return error_class


def is_group(error: str) -> bool:
    """Return whether a text is that of an `ExceptionGroup`."""
    return _MEMBER_COUNT.search(error) is not None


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
    _, _, previous_word = number.string[:start].rstrip(" :(-").rpartition(" ")
    follows_url = "://" in previous_word and before.endswith((" ", "("))
    return has_phrase or follows_url or _BEFORE_STATUS.search(before) is not None
