"""The secrets that callers send as `Bearer TOKEN`."""

import hmac
from collections.abc import Collection

from holon_actors.errors import ConfigError


class _NoTokens(tuple[str, ...]):
    """The default of `tokens=`. All plain empty tuples are one object, also a program's own."""

    __slots__ = ()


NO_TOKENS = _NoTokens()


class BearerTokens:
    """The tokens that a server accepts. Without any, this object is false and anyone may call."""

    def __init__(self, tokens: Collection[str]) -> None:
        if isinstance(tokens, str):
            tokens = [tokens]
        # `accept` strips the tokens of clients in the same way.
        self._tokens = [token.strip().encode() for token in tokens]
        self.are_missing = tokens is not NO_TOKENS and not self._tokens
        if not all(self._tokens):
            raise ConfigError("tokens=: an empty token would admit every client")
        if any(len(token.splitlines()) > 1 for token in self._tokens):
            raise ConfigError("tokens=: a token has a line break, which no client can send")

    def __bool__(self) -> bool:
        return bool(self._tokens)

    def accept(self, authorization: str | bytes) -> bool:
        """Return whether the text of an `Authorization` header has one of the tokens."""
        if isinstance(authorization, bytes):
            authorization = authorization.decode("utf-8", "replace")
        scheme, _, token = authorization.partition(" ")
        sent = token.strip().encode("utf-8", "replace")
        # Each comparison takes the same time, whatever was sent.
        matches = [hmac.compare_digest(sent, valid) for valid in self._tokens]
        return scheme.lower() == "bearer" and any(matches)
