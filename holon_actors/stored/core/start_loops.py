"""Keeps a key from restarting for ever because each of its starts leads to a refused row.

A refusal restarts its key, and uses up the message that has caused it. So the restarts end, unless
the start supplies the next cause, as when `started` tells its actor a duplicate. Such a message
*stems from the start*, and so do the messages that its handler tells or sends to the same key.

- If such a tell is refused, the others that wait are dropped, as the next start makes them again.
  So they do not start the key by themselves.
- Any other message is from *outside*. A load makes *progress* if one of those runs behind changes
  that are all stored, or if a refusal uses it up or makes it a suspect.
- A load is *in vain* if it soon ends in a refusal, without progress. After three in a row the key
  *rests*, for longer each time. Its callers get the error meanwhile.

What another key answers to the start counts as from outside, because nothing shows its cause.

A key gets this object with its first refusal, so that no other key pays for it.
"""

from holon_actors.errors import ConfigError, RowRefused
from holon_actors.stored.core.suspects import MessageSet
from holon_actors.util.backoff import backoff_s

_VAIN_LOADS_MAX = 3
_SOON_S = 10.0
_SENDS_MAX = 10_000
_FIRST_REST_S = 1.0
_REST_MAX_S = 60.0


class StartLoop:
    """What the loads of one key have achieved since its first refusal."""

    def __init__(self) -> None:
        self.tells = MessageSet()  # These stem from a start, and are not handled yet.
        self.has_progress = True  # The present load is not in vain.
        self._sends: set[int] = set()  # The hashes of the stored messages that stem from a start.
        self._loaded_at = 0.0
        self._vain_count = 0
        self._rests_until = 0.0
        self._refusal: RowRefused | None = None

    def begin_load(self, address: object, now: float) -> None:
        """Note that the key is loaded again. Raises `ConfigError` while it rests."""
        if self._vain_count >= _VAIN_LOADS_MAX and now < self._rests_until:
            raise ConfigError(
                f"{address} cannot start, as each start leads to a refused row: {self._refusal};"
                " check what its constructor, `started` and `members_changed` change, tell and send"
            ) from self._refusal
        self._loaded_at = now
        self.has_progress = False

    def is_young(self, now: float) -> bool:
        """Return whether the present load is so recent that a refusal could be part of a loop."""
        return now - self._loaded_at <= _SOON_S

    def note_progress(self) -> None:
        """Note that the present load has made progress."""
        self.has_progress = True

    def note_send(self, data: bytes) -> None:
        """Note the bytes of a stored message to the key itself that stems from the start."""
        if len(self._sends) >= _SENDS_MAX:
            self._sends.clear()
        self._sends.add(hash(data))

    def has_sent(self, data: bytes) -> bool:
        """Return whether `note_send` has got these bytes."""
        return hash(data) in self._sends

    def note_refusal(self, refusal: RowRefused, now: float) -> None:
        """Note that the present load has ended in a refusal."""
        self._refusal = refusal
        if self.has_progress or not self.is_young(now):
            self._vain_count = 0
            return
        self._vain_count += 1
        rest_count = self._vain_count - _VAIN_LOADS_MAX + 1
        if rest_count > 0:
            self._rests_until = now + backoff_s(rest_count, _FIRST_REST_S, _REST_MAX_S)
