"""The secrets that callers send as `Bearer TOKEN`."""

from __future__ import annotations

import hmac
from collections.abc import Collection

from holon_actors.errors import ConfigError


class BearerTokens:
    """The tokens that a server accepts. Without any it is false, and everybody may call."""

    def __init__(self, tokens: Collection[str]) -> None:
        given = [tokens] if isinstance(tokens, str) else tokens
        self._known = [token.strip().encode() for token in given]  # as those of clients are
        if not all(self._known):
            raise ConfigError("tokens=: an empty token would admit every client")
        if any(len(token.splitlines()) > 1 for token in self._known):
            raise ConfigError("tokens=: a token has a line break, which no client can send")

    def __bool__(self) -> bool:
        return bool(self._known)

    def accept(self, authorization: str | bytes) -> bool:
        """Return whether the text of an `Authorization` header has one of the tokens."""
        if isinstance(authorization, bytes):
            authorization = authorization.decode("utf-8", "replace")
        scheme, _, token = authorization.partition(" ")
        sent = token.strip().encode("utf-8", "replace")
        # Each comparison takes the same time, whatever was sent.
        matches = [hmac.compare_digest(sent, each) for each in self._known]
        return scheme.lower() == "bearer" and any(matches)
