"""Texts that stand for a secret in an error, a log or a `repr`, and do not reveal it."""

import os
import re

# Without a random key, a reader of the log could test guesses of a secret against its digest.
_DIGEST_KEY = os.urandom(32)

# A password that was not escaped may contain any character, so it lasts until the last "@".
_LOGIN = r"(?s)((?:^|://)[^:/]*:)(?!//).*@"
_OPTION = r"(?is)((?:password|pwd|secret|token)\s*=).*"


def digest_secrets(*values: object) -> str:
    """Return a text that is the same for equal values, within this process.

    A `repr` that hides a value needs it, because many caches use the `repr` of an argument as their
    key. The object's address would not do, as addresses are reused.
    """
    from hashlib import blake2b  # noqa: PLC0415  # slow to import

    return blake2b(ascii(values).encode(), key=_DIGEST_KEY, digest_size=16).hexdigest()


def hide_password(address: object) -> str:
    """Return a URL or a connection string, which may be malformed, with `***` for its password."""
    text = str(address)  # A rejected address may be of another type.
    option = re.search(_OPTION, text)
    login = re.search(_LOGIN, text) if "@" in text else None
    if login is None:
        return text if option is None else f"{text[: option.end(1)]}***"
    if option is not None and option.start() < login.end():  # The "@" may be within the option.
        return f"{text[: min(login.end(1), option.end(1))]}***"
    return f"{text[: login.end(1)]}***@{hide_password(text[login.end() :])}"
